{{/* As JSON, the user as which streamctl in a coordinator's pod calls the registry, which accepts no certificates. */}}
{{- define "streamkeep.registryUser" -}}
{{- $name := include "streamkeep.name" . -}}
{{- $user := dict
  "name" (print "streamctl-registry-" (sha256sum $name | trunc 8))
  "secret" (print $name "-streamctl-registry")
  "is_generated" true
  "update_password" true -}}
{{- and .Values.registry.enabled .Values.security.enabled | ternary $user dict | toJson -}}
{{- end -}}

{{- define "streamkeep.pod.registry" -}}
{{- $probe := printf "httpGet: {path: /, port: http%s}" (.Values.security.enabled | ternary ", scheme: HTTPS" "") -}}
{{- $secured := list "--login" "--https-certificate-file" "/tls/tls.crt" "--https-key-file" "/tls/tls.key" -}}
{{- $args := concat (list "registry" "run" "--listen" "0.0.0.0:8081") (.Values.security.enabled | ternary $secured (list "--insecure")) -}}
certificate: registry
tmp: 64Mi
{{ include "streamkeep.spread" (list . "registry" "kubernetes.io/hostname") }}
containers:
- name: registry
  args: {{ concat $args (.Values.registry.args | default list) | toJson | include "streamkeep.literal" }}
  env: [{{ include "streamkeep.bootstrapVariable" . }}]
  ports: [{name: http, containerPort: 8081}]
  # It listens once it has read its topic, and stays ready while the cluster is down, to serve known ids.
  startupProbe: { {{- $probe }}, periodSeconds: 1, timeoutSeconds: 5, failureThreshold: 300}
  livenessProbe: { {{- $probe }}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
  readinessProbe: { {{- $probe }}, periodSeconds: 5, timeoutSeconds: 5}
{{- end -}}

{{- if .Values.registry.enabled }}
{{ include "streamkeep.deployment" (list . "registry") }}
---
apiVersion: v1
kind: Service
{{ include "streamkeep.metadata" (list . "registry" "registry") }}
spec:
  selector: {{- include "streamkeep.selector" (list . "registry") | nindent 4 }}
  ports: [{name: http, port: 8081}]
---
{{ include "streamkeep.disruptionBudget" (list . "registry") }}
---
# For streamctl in the coordinators' pods.
apiVersion: v1
kind: ConfigMap
{{ include "streamkeep.metadata" (list . "registry" "streamctl-registry") }}
data:
  registry.toml: |
    schema_registry = "http{{ if .Values.security.enabled }}s{{ end }}://{{ include "streamkeep.name" . }}-registry.{{ .Release.Namespace }}.svc:8081"
    {{- with (include "streamkeep.registryUser" . | fromJson).name }}
    schema_registry_ca_file = "/admin/ca.crt"
    schema_registry_user = "{{ . }}"
    schema_registry_password_file = "/streamctl-registry/password"
    {{- end }}
{{- end }}
