{{/* The user as which the console calls the release's registry, which accepts no certificates. Empty if it does not. */}}
{{- define "streamkeep.consoleRegistryUser" -}}
{{- $namesAnother := regexMatch "\"--schema-registry[=\"]" (toJson .Values.console.args) -}}
{{- if and .Values.console.enabled .Values.registry.enabled (not $namesAnother) -}}
{{- /* The job sets its password and rights, so it must not be a name that someone may have chosen. */ -}}
console-registry-{{ include "streamkeep.name" . | sha256sum | trunc 8 }}
{{- end -}}
{{- end -}}

{{- define "streamkeep.pod.console" -}}
{{- $name := include "streamkeep.name" . -}}
{{- $user := include "streamkeep.consoleRegistryUser" . -}}
{{- $args := list "console" "--login" "--listen" "0.0.0.0:7100" "--public-url" .Values.console.url -}}
{{- if $user -}}
{{- $args = concat $args (list
  (printf "--schema-registry=https://%s-registry.%s.svc:8081" $name .Release.Namespace)
  "--schema-registry-ca-file=/tls/ca.crt"
  (print "--schema-registry-user=" $user)
  "--schema-registry-password-file=/registry-login/password") -}}
{{- end -}}
certificate: console
tmp: 1Gi
containers:
- name: console
  args: {{ concat $args (.Values.console.args | default list) | toJson | include "streamkeep.literal" }}
  env: [{{ include "streamkeep.bootstrapVariable" . }}]
  ports: [{name: http, containerPort: 7100}]
  # An HTTP probe would be refused, because its Host header is the pod's address.
  readinessProbe: {tcpSocket: {port: http}, periodSeconds: 5}
{{- if $user }}
  volumeMounts: [{name: registry-login, mountPath: /registry-login, readOnly: true}]
volumes: [{name: registry-login, secret: {secretName: {{ $name }}-user-{{ $user }}, defaultMode: 0440}}]
{{- end }}
{{- end -}}

{{- if .Values.console.enabled }}
{{- $given := toJson .Values.console.args }}
{{- if and (regexMatch "\"--token-header[=\"]" $given) (not (regexMatch "\"--trusted-proxy[=\"]" $given)) }}
{{- fail "--token-header in console.args needs --trusted-proxy with the network of the proxy's pods" }}
{{- end }}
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
