{{- define "streamkeep.pod.console" -}}
certificate: console
tmp: 1Gi
containers:
- name: console
  args: [console, --login, --listen, "0.0.0.0:7100", --public-url, {{ include "streamkeep.literal" .Values.console.url | quote }}]
  env: [{{ include "streamkeep.bootstrapVariable" . }}]
  ports: [{name: http, containerPort: 7100}]
  # An HTTP probe would be refused, because its Host header is the pod's address.
  readinessProbe: {tcpSocket: {port: http}, periodSeconds: 5}
{{- end -}}

{{- if .Values.console.enabled }}
# Sessions are kept in memory, so there is one replica, and a restart logs everybody out.
{{ include "streamkeep.deployment" (list . "console") }}
  strategy: {type: Recreate}
---
apiVersion: v1
kind: Service
{{ include "streamkeep.metadata" (list . "console" "console") }}
spec:
  selector: {{- include "streamkeep.selector" (list . "console") | nindent 4 }}
  ports: [{name: http, port: 7100}]
{{- with .Values.console.ingress }}{{ if .enabled }}
{{- $url := urlParse $.Values.console.url }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
{{ include "streamkeep.metadata" (list $ "console" "console" (dict "annotations" .annotations)) }}
spec:
  {{- with .className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  tls:
  - hosts: [{{ quote $url.hostname }}]
    {{- with .tlsSecret }}
    secretName: {{ quote . }}
    {{- end }}
  rules:
  - host: {{ quote $url.hostname }}
    http:
      paths:
      - path: {{ $url.path | default "/" | quote }}
        pathType: Prefix
        backend: {service: {name: {{ include "streamkeep.name" $ }}-console, port: {name: http}}}
{{- end }}{{ end }}
{{- end }}
