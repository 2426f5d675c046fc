# Production as the destination of a mirror link. deploy/k8s/README.md lists the secret and the ACLs that the link needs.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: streamkeep
resources: [../production]
components: [../../components/mirror]
configMapGenerator:
- {name: mirror, files: [link.toml]}
