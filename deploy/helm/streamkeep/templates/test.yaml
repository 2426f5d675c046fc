{{- define "streamkeep.pod.test" -}}
certificate: admin
{{ include "streamkeep.jobPod" (list . "test") }}
{{- end -}}

{{- $pod := include "streamkeep.pod" (list . "test" .Values.jobs) | fromYaml -}}
{{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" "helm.sh/hook-output-log-policy" "hook-failed" -}}
apiVersion: v1
kind: Pod
{{ include "streamkeep.metadata" (list . "test" "test" $pod.metadata (dict "annotations" $hook)) }}
spec: {{- toYaml $pod.spec | nindent 2 }}
