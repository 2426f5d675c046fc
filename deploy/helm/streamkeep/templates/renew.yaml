{{- define "streamkeep.pod.renew" -}}
serviceAccountName: {{ include "streamkeep.name" . }}-renew
automountServiceAccountToken: true
{{ include "streamkeep.jobPod" (list . "renew") }}
{{- end -}}

{{- if eq (include "streamkeep.trust" .) "chart" }}
{{ include "streamkeep.jobProgram" (list . "renew" dict) }}
---
{{ include "streamkeep.jobAccount" (list . "renew" dict) }}
---
# Renews the certificates of a release that is not upgraded for months.
apiVersion: batch/v1
kind: CronJob
{{ include "streamkeep.metadata" (list . "renew" "renew") }}
spec:
  schedule: "43 3 * * 2"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 3600
      template: {{- include "streamkeep.pod" (list . "renew" .Values.jobs) | nindent 8 }}
{{- end }}
