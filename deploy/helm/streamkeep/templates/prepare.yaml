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
{{- /*
Refuses to restart the servers of a degraded cluster. It is a job of its own, with the program and the account of the one
above, because it must not run before a rollback, which takes no values that could override it.
*/ -}}
{{- define "streamkeep.pod.check" -}}
certificate: admin
serviceAccountName: {{ include "streamkeep.name" . }}-prepare
automountServiceAccountToken: true
{{ include "streamkeep.jobPod" (list . "check") }}
{{- end -}}

{{- if not .Values.allowDegraded }}
{{- $between := dict "annotations" (merge (dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-weight" "-15") $then.annotations) }}
---
apiVersion: batch/v1
kind: Job
{{ include "streamkeep.metadata" (list . "check" "check" $between) }}
spec:
  backoffLimit: 0
  template: {{- include "streamkeep.pod" (list . "check" .Values.jobs) | nindent 4 }}
{{- end }}
