{{- define "streamkeep.pod.backup" -}}
certificate: backup
restartPolicy: Never
# The brokers' identity, for the bucket.
serviceAccountName: {{ include "streamkeep.name" . }}-broker
containers:
- name: backup
  args: {{ concat (list "backup" "create" "--wait" "1200") .Values.backup.args | toJson | include "streamkeep.literal" }}
  env:
  - {{ include "streamkeep.bootstrapVariable" . }}
  - {name: STREAMKEEP_TIER_CREDENTIALS, value: {{ include "streamkeep.tierCredentials" . }}}
  - {name: STREAMKEEP_TIER_OPTIONS, value: {{ include "streamkeep.tierOptions" . | quote }}}
{{- with .Values.tier.keysSecret }}
  volumeMounts: [{name: tier-keys, mountPath: /etc/streamkeep-tier, readOnly: true}]
volumes: [{name: tier-keys, secret: {secretName: {{ quote . }}, defaultMode: 0440}}]
{{- end }}
{{- end -}}

{{- if .Values.backup.enabled }}
# The brokers upload the records. The job only waits for them, and writes one small object.
apiVersion: batch/v1
kind: CronJob
{{ include "streamkeep.metadata" (list . "backup" "backup") }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 1800
  jobTemplate:
    spec:
      backoffLimit: 1
      activeDeadlineSeconds: 3000
      template: {{- include "streamkeep.pod" (list . "backup" .Values.backup) | nindent 8 }}
{{- end }}
