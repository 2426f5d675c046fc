{{- $name := include "streamkeep.name" . }}
{{- /* The Prometheus operator labels a PodMonitor's series with this job. It tells apart the releases in a namespace. */}}
{{- $job := printf "%s/%s" .Release.Namespace $name }}
{{- with .Values.monitoring }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ include "streamkeep.metadata" (list $ "monitoring" "" (dict "labels" .labels)) }}
spec:
  selector:
    matchLabels: {{- include "streamkeep.releaseSelector" $ | nindent 6 }}
  podMetricsEndpoints:
  - {port: metrics, interval: {{ quote .interval }}}
---
{{- $groups := ($.Files.Get "files/alerts.yaml" | fromYaml).groups }}
{{- $known := list }}
{{- range ($.Files.Get "files/backup-alerts.yaml" | fromYaml).groups }}
{{- range .rules }}{{ $known = append $known .alert }}{{ end }}
{{- if $.Values.backup.enabled }}{{ $groups = append $groups . }}{{ end }}
{{- end }}
{{- range $group := $groups }}
{{- $rules := list }}
{{- range .rules }}
{{- $known = append $known .alert }}
{{- $change := get $.Values.monitoring.alerts .alert | default dict }}
{{- $rule := mergeOverwrite . (dict "labels" (dict "namespace" $.Release.Namespace "release" $name)) }}
{{- /* Every metric gets the job as its first matcher. */}}
{{- $expr := regexReplaceAll "job=~\"[^\"]*\"" $rule.expr "" }}
{{- $expr = regexReplaceAll "\\b(streamkeep_\\w+|up)\\b(\\{([^}]*)\\})?" $expr (printf "${1}{job=%q,${3}}" $job) }}
{{- $_ := set $rule "expr" (replace ",}" "}" $expr) }}
{{- if and $change.expr (not (contains "job=" $change.expr)) }}
{{- fail (printf "the expr of %s is used as written, so its metrics need a matcher such as job=%q" .alert $job) }}
{{- end }}
{{- $_ := mergeOverwrite $rule (omit $change "enabled") }}
{{- with $.Values.monitoring.runbookUrl }}{{ $_ := set $rule.annotations "runbook_url" . }}{{ end }}
{{- if dig "enabled" true $change }}{{ $rules = append $rules $rule }}{{ end }}
{{- end }}
{{- $_ := set $group "rules" $rules }}
{{- end }}
{{- range keys .alerts }}
{{- if not (has . $known) }}{{ fail (printf "monitoring.alerts: there is no alert %s; deploy/RUNBOOK.md lists them" .) }}{{ end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "streamkeep.metadata" (list $ "monitoring" "" (dict "labels" .labels)) }}
spec:
  groups: {{- toYaml $groups | nindent 2 }}
{{- end }}
{{- if .dashboard.enabled }}
{{- $dashboard := $.Files.Get "files/dashboard.json" | replace "namespace=\\\"$namespace\\\"" (printf "job=\\\"%s\\\"" $job) | fromJson }}
{{- $_ := mergeOverwrite $dashboard (dict "title" (print "Streamkeep " $job) "uid" (sha256sum $job | trunc 20)) }}
{{- $variables := list }}
{{- range $dashboard.templating.list }}{{ if ne .name "namespace" }}{{ $variables = append $variables . }}{{ end }}{{ end }}
{{- $_ := set $dashboard.templating "list" $variables }}
---
apiVersion: v1
kind: ConfigMap
{{ include "streamkeep.metadata" (list $ "monitoring" "dashboard" (dict "labels" .dashboard.labels "annotations" .dashboard.annotations)) }}
data:
  {{ $.Release.Namespace }}-{{ $name }}.json: {{ toJson $dashboard | quote }}
{{- end }}
{{- end }}
