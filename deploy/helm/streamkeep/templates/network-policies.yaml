{{- if .Values.networkPolicy.enabled }}
{{- $peers := .Values.networkPolicy }}
{{- $clients := list }}
{{- with $peers.clients }}
{{- $clients = append . (dict "podSelector" (dict "matchLabels" (include "streamkeep.releaseSelector" $ | fromYaml))) }}
{{- end }}
{{- $open := dict
  "coordinator" (dict "clients" (list 7101) "monitoring" (list 7109))
  "broker" (dict "clients" (list 7201 7202 9092) "monitoring" (list 7209)) }}
{{- range $component, $ports := dict
  "registry" (dict "clients" (list 8081))
  "gateway" (dict "clients" (list 8082 8083) "monitoring" (list 7509))
  "console" (dict "ingress" (list 7100))
  "connect" (dict "monitoring" (list 7309))
  "mirror" (dict "monitoring" (list 7409)) }}
{{- if (get $.Values $component | default dict).enabled }}{{ $_ := set $open $component $ports }}{{ end }}
{{- end }}
{{- range $server := (include "streamkeep.servers" . | fromJson).servers }}
{{- $ports := list }}
{{- range .outside }}{{ $ports = append $ports .port }}{{ end }}
{{- if $ports }}{{ $_ := set (get $open .role) "outside" $ports }}{{ end }}
{{- end }}
{{- range $component, $rules := $open }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "streamkeep.metadata" (list $ $component $component) }}
spec:
  podSelector:
    matchLabels: {{- include "streamkeep.selector" (list $ $component) | nindent 6 }}
  policyTypes: [Ingress]
  {{- $ingress := list }}
  {{- range $kind, $ports := $rules }}
  {{- $rule := dict "ports" list }}
  {{- range $ports }}{{ $_ := set $rule "ports" (append $rule.ports (dict "port" .)) }}{{ end }}
  {{- with eq $kind "clients" | ternary $clients (get $peers $kind) }}{{ $_ := set $rule "from" . }}{{ end }}
  {{- /* A rule without peers admits everybody. */}}
  {{- if or $rule.from (has $kind (list "clients" "outside")) }}{{ $ingress = append $ingress $rule }}{{ end }}
  {{- end }}
  ingress: {{ toJson $ingress }}
{{- end }}
{{- end }}
