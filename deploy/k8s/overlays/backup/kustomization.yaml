# Production with tiered storage and an hourly backup. deploy/k8s/README.md lists the secret and the ACLs that the job needs.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: streamkeep
resources: [../tier]
components: [../../components/backup]
