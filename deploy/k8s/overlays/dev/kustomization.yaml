# One coordinator and one broker, for a laptop's cluster: kubectl apply -k deploy/k8s/overlays/dev
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../base]
# Every pod that reaches the cluster has full access.
configMapGenerator:
- {name: coordinator-settings, behavior: merge, literals: [STREAMKEEP_COORDINATOR_AUTHENTICATION=anonymous]}
- {name: broker-settings, behavior: merge, literals: [STREAMKEEP_BROKER_AUTHENTICATION=anonymous]}
# The image, here for all containers.
images:
- name: streamkeep
  newName: streamkeep
  newTag: 0.9.0
