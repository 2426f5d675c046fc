# Production with the web console. It samples as User:console, which needs the ACL in deploy/k8s/README.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: streamkeep
resources: [../production]
components: [../../components/console]
configMapGenerator:
- {name: console, literals: ["CONSOLE_URL=https://console.example.com"]}
