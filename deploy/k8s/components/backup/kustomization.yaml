# An hourly backup of a cluster with tiered storage. The kustomization that lists this component must set the servers'
# namespace. deploy/k8s/README.md lists the secret and the ACLs that it needs.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [cron-job.yaml]
# The job runs the brokers' image, whatever the overlay below has named it.
replacements:
- source: {kind: StatefulSet, name: broker, fieldPath: "spec.template.spec.containers.[name=broker].image"}
  targets:
  - select: {kind: CronJob, name: backup}
    fieldPaths: ["spec.jobTemplate.spec.template.spec.containers.[name=backup].image"]
