# The brokers upload the records. The job only waits for them, and writes one small object.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup
  labels: {app.kubernetes.io/name: backup, app.kubernetes.io/part-of: streamkeep}
spec:
  schedule: "17 * * * *"
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 1800
  jobTemplate:
    spec:
      backoffLimit: 1
      activeDeadlineSeconds: 3000
      template:
        metadata:
          labels: {app.kubernetes.io/name: backup, app.kubernetes.io/part-of: streamkeep}
        spec:
          restartPolicy: Never
          enableServiceLinks: false
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            fsGroup: 1000
            seccompProfile: {type: RuntimeDefault}
          containers:
          - name: backup
            image: streamkeep
            args: [backup, create, --wait, "1200"]
            env:
            - {name: STREAMKEEP_BOOTSTRAP, value: "streamkeep:7101"}
            - {name: STREAMKEEP_CA_FILE, value: /tls/ca.crt}
            - {name: STREAMKEEP_CERTIFICATE_FILE, value: /tls/tls.crt}
            - {name: STREAMKEEP_KEY_FILE, value: /tls/tls.key}
            - {name: STREAMKEEP_SERVER_NAME, value: streamkeep}
            - {name: STREAMKEEP_TIER_CREDENTIALS, value: /etc/streamkeep-tier/keys}
            envFrom: [{configMapRef: {name: backup, optional: true}}]
            securityContext:
              readOnlyRootFilesystem: true
              allowPrivilegeEscalation: false
              capabilities: {drop: [ALL]}
            resources:
              requests: {cpu: 100m, memory: 128Mi}
              limits: {memory: 1Gi}
            volumeMounts:
            - {name: tls, mountPath: /tls, readOnly: true}
            - {name: tier-keys, mountPath: /etc/streamkeep-tier, readOnly: true}
          volumes:
          - {name: tls, secret: {secretName: backup-tls, defaultMode: 0440}}
          - {name: tier-keys, secret: {secretName: tier-keys, defaultMode: 0440}}
