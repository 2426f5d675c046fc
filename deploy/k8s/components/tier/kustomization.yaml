# Gives the brokers the keys of the bucket, from the secret `tier-keys`. See "Tiered storage" in deploy/k8s/README.md.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
- target: {kind: StatefulSet, name: broker}
  patch: |-
    apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: broker}
    spec:
      template:
        spec:
          containers:
          - name: broker
            env: [{name: STREAMKEEP_BROKER_TIER_CREDENTIALS, value: /etc/streamkeep-tier/keys}]
            volumeMounts: [{name: tier-keys, mountPath: /etc/streamkeep-tier, readOnly: true}]
          volumes:
          - {name: tier-keys, secret: {secretName: tier-keys, defaultMode: 0440}}
