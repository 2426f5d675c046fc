# Production with two Connect workers. They log in as User:connect, which needs the ACLs in deploy/k8s/README.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: streamkeep
resources: [../production]
components: [../../components/connect]
