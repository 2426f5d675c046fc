# For platforms that assign each pod its user and fsGroup, and reject a fixed one. List it after other components.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
- target: {kind: StatefulSet|Deployment, labelSelector: app.kubernetes.io/part-of=streamkeep}
  patch: |-
    apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: any}
    spec: {template: {spec: {securityContext: {fsGroup: null}}}}
- target: {kind: CronJob, labelSelector: app.kubernetes.io/part-of=streamkeep}
  patch: |-
    apiVersion: batch/v1
    kind: CronJob
    metadata: {name: any}
    spec: {jobTemplate: {spec: {template: {spec: {securityContext: {fsGroup: null}}}}}}
