{{- define "streamkeep.pod.gateway" -}}
{{- $scheme := .Values.security.enabled | ternary "https" "http" -}}
{{- $get := printf "port: http, scheme: %s" (upper $scheme) -}}
certificate: gateway
tmp: 64Mi
metrics: 7509
# A stopping gateway waits 25 s for acknowledgements, and then up to 15 s for its commits.
terminationGracePeriodSeconds: 50
{{ include "streamkeep.spread" (list . "gateway" "kubernetes.io/hostname") }}
containers:
- name: gateway
  args:
  - gateway
  - --listen=0.0.0.0:8082
  - --grpc-listen=0.0.0.0:8083
  - --metrics-listen=0.0.0.0:7509
  {{- if .Values.security.enabled }}
  - --login
  - --https-certificate-file=/tls/tls.crt
  - --https-key-file=/tls/tls.key
  {{- else }}
  - --insecure
  {{- end }}
  {{- if .Values.registry.enabled }}
  - --schema-registry={{ $scheme }}://{{ include "streamkeep.name" . }}-registry.{{ .Release.Namespace }}.svc:8081
  {{- if .Values.security.enabled }}
  - --schema-registry-ca-file=/tls/ca.crt
  {{- end }}
  {{- end }}
  {{- range .Values.gateway.args }}
  - {{ include "streamkeep.literal" . | quote }}
  {{- end }}
  env: [{{ include "streamkeep.bootstrapVariable" . }}]
  ports: [{name: http, containerPort: 8082}, {name: grpc, containerPort: 8083}, {name: metrics, containerPort: 7509}]
  # The service goes on sending connections for a moment after a pod is deleted.
  lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
  startupProbe: {httpGet: {path: /healthz, {{ $get }}}, periodSeconds: 1, timeoutSeconds: 5, failureThreshold: 300}
  livenessProbe: {httpGet: {path: /healthz, {{ $get }}}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
  readinessProbe: {httpGet: {path: /readyz, {{ $get }}}, periodSeconds: 5, timeoutSeconds: 5}
{{- end -}}

{{- if (.Values.gateway).enabled }}
{{ include "streamkeep.deployment" (list . "gateway") }}
---
apiVersion: v1
kind: Service
{{ include "streamkeep.metadata" (list . "gateway" "gateway") }}
spec:
  selector: {{- include "streamkeep.selector" (list . "gateway") | nindent 4 }}
  ports: [{name: http, port: 8082}, {name: grpc, port: 8083}]
---
{{ include "streamkeep.disruptionBudget" (list . "gateway") }}
{{- end }}
