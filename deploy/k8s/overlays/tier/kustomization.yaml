# Production with tiered storage. It needs the secret `tier-keys`, as deploy/k8s/README.md describes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: streamkeep
resources: [../production]
components: [../../components/tier]
configMapGenerator:
- name: broker-settings
  behavior: merge
  literals: ["STREAMKEEP_BROKER_TIER_OPTIONS=region=us-east-1"]
