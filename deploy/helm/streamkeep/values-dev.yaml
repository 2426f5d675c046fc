# One coordinator and one broker without security, for development:
#   helm install dev deploy/helm/streamkeep --values deploy/helm/streamkeep/values-dev.yaml
coordinators: {count: 1}
brokers: {count: 1}
registry: {replicas: 1}
connect: {replicas: 1}
security: {enabled: false}
networkPolicy: {enabled: false}
