# The dev overlay with the schema registry, without security.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../dev]
components: [../../components/registry]
patches:
- target: {kind: Deployment, name: registry}
  patch: |
    - {op: replace, path: /spec/template/spec/containers/0/args, value: [registry, run, --listen, "0.0.0.0:8081", --insecure]}
    - {op: replace, path: /spec/template/spec/containers/0/env, value: [{name: STREAMKEEP_BOOTSTRAP, value: "streamkeep:7101"}]}
    - {op: remove, path: /spec/template/spec/containers/0/startupProbe/httpGet/scheme}
    - {op: remove, path: /spec/template/spec/containers/0/livenessProbe/httpGet/scheme}
    - {op: remove, path: /spec/template/spec/containers/0/readinessProbe/httpGet/scheme}
    - {op: remove, path: /spec/template/spec/containers/0/volumeMounts/0}
    - {op: remove, path: /spec/template/spec/volumes/0}
