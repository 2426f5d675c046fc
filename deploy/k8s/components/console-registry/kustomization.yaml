# Connects the console to the schema registry. List it after both components. The console logs in there as the user
# console-registry, whose password and ACLs deploy/k8s/README.md describes.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
- target: {kind: Deployment, name: console}
  patch: |-
    - op: add
      path: /spec/template/spec/containers/0/env/-
      value: {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: "--schema-registry=https://streamkeep-registry.$(POD_NAMESPACE).svc:8081"}
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --schema-registry-ca-file=/tls/ca.crt}
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --schema-registry-user=console-registry}
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --schema-registry-password-file=/registry-login/password}
    - op: add
      path: /spec/template/spec/containers/0/volumeMounts/-
      value: {name: registry-login, mountPath: /registry-login, readOnly: true}
    - op: add
      path: /spec/template/spec/volumes/-
      value: {name: registry-login, secret: {secretName: user-console-registry, defaultMode: 288}}
