# A mirror link that copies into this cluster. The kustomization that lists this component must set the servers'
# namespace, and put link.toml into a ConfigMap named mirror.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [link.yaml]
# The link runs the brokers' image, whatever the overlay below has named it.
replacements:
- source: {kind: StatefulSet, name: broker, fieldPath: "spec.template.spec.containers.[name=broker].image"}
  targets:
  - select: {kind: Deployment, name: mirror}
    fieldPaths: ["spec.template.spec.containers.[name=mirror].image"]
