# Production with the schema registry. It logs in as User:registry, which needs the role in deploy/k8s/README.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: streamkeep
resources: [../production]
components: [../../components/registry]
