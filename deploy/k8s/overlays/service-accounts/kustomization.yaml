# Production, where pods may also log in with a service account token for the audience `streamkeep`.
# The issuer differs between clusters: kubectl get --raw /.well-known/openid-configuration
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: streamkeep
resources:
- ../production
patches:
# The API server gives its public keys only to service accounts.
- target: {kind: StatefulSet}
  patch: |-
    - {op: replace, path: /spec/template/spec/automountServiceAccountToken, value: true}
configMapGenerator:
- name: coordinator-settings
  behavior: merge
  literals:
  - STREAMKEEP_COORDINATOR_AUTHENTICATION=certificate,scram,oidc
  - STREAMKEEP_COORDINATOR_OIDC_ISSUER=https://kubernetes.default.svc.cluster.local
  - STREAMKEEP_COORDINATOR_OIDC_AUDIENCE=streamkeep
  - STREAMKEEP_COORDINATOR_OIDC_JWKS=https://kubernetes.default.svc/openid/v1/jwks
  - STREAMKEEP_COORDINATOR_OIDC_JWKS_CA_FILE=/var/run/secrets/kubernetes.io/serviceaccount/ca.crt
  - STREAMKEEP_COORDINATOR_OIDC_JWKS_TOKEN_FILE=/var/run/secrets/kubernetes.io/serviceaccount/token
- name: broker-settings
  behavior: merge
  literals:
  - STREAMKEEP_BROKER_AUTHENTICATION=certificate,scram,oidc
  - STREAMKEEP_BROKER_OIDC_ISSUER=https://kubernetes.default.svc.cluster.local
  - STREAMKEEP_BROKER_OIDC_AUDIENCE=streamkeep
  - STREAMKEEP_BROKER_OIDC_JWKS=https://kubernetes.default.svc/openid/v1/jwks
  - STREAMKEEP_BROKER_OIDC_JWKS_CA_FILE=/var/run/secrets/kubernetes.io/serviceaccount/ca.crt
  - STREAMKEEP_BROKER_OIDC_JWKS_TOKEN_FILE=/var/run/secrets/kubernetes.io/serviceaccount/token
