{{- /*
Runs before anything changes. It refuses changes that would lose data or lock clients out, and creates the secrets that
are missing. Keys and passwords are made there and not in templates, because `helm template`, and so Argo CD, cannot look
up those that exist and would replace them each time.
*/ -}}
{{- define "streamkeep.pod.prepare" -}}
certificate: admin
serviceAccountName: {{ include "streamkeep.name" . }}-prepare
automountServiceAccountToken: true
{{ include "streamkeep.jobPod" (list . "prepare") }}
{{- end -}}

{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade,pre-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
{{- $first := dict "annotations" (merge (dict "helm.sh/hook-weight" "-20") $hook) -}}
{{- $then := dict "annotations" (merge (dict "helm.sh/hook-weight" "-10" "helm.sh/hook-output-log-policy" "hook-failed") $hook) -}}
{{ include "streamkeep.jobProgram" (list . "prepare" $first) }}
---
{{ include "streamkeep.jobAccount" (list . "prepare" $first) }}
---
apiVersion: batch/v1
kind: Job
{{ include "streamkeep.metadata" (list . "prepare" "prepare" $then) }}
spec:
  backoffLimit: 0
  template: {{- include "streamkeep.pod" (list . "prepare" .Values.jobs) | nindent 4 }}
