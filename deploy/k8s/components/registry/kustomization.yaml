# Two replicas of the schema registry, with HTTPS and login, for a secured overlay. The kustomization that lists this
# component must set the servers' namespace. overlays/dev-registry shows how to use it without security.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [registry.yaml]
# The registry runs the brokers' image, whatever the overlay below has named it.
replacements:
- source: {kind: StatefulSet, name: broker, fieldPath: "spec.template.spec.containers.[name=broker].image"}
  targets:
  - select: {kind: Deployment, name: registry}
    fieldPaths: ["spec.template.spec.containers.[name=registry].image"]
