# Three coordinators and three brokers that survive the loss of any node or zone, with TLS, authentication and ACLs.
# The pods wait for their secrets, which ../../make-certificates.sh or ../../cert-manager.yaml makes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: streamkeep
resources:
- namespace.yaml
- ../../base
- coordinator-services.yaml
- disruption-budgets.yaml
- network-policies.yaml
- replica-guard.yaml
- zone-reader.yaml
patches:
- path: coordinator.yaml
- path: broker.yaml
configMapGenerator:
- {name: coordinator-settings, behavior: merge, envs: [coordinator-security.env]}
- {name: broker-settings, behavior: merge, envs: [broker-security.env]}
- {name: connect-security, envs: [connect-security.env]}  # used by components/connect
- name: zone-reader
  files: [read_zone.py]
# The image, here for all containers.
images:
- name: streamkeep
  newName: streamkeep
  newTag: 0.9.0
