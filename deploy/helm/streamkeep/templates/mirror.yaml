{{- define "streamkeep.linkFile" -}}
{{- $destination := dict "bootstrap" (printf "%s:7101" (include "streamkeep.name" .)) -}}
{{- if .Values.security.enabled -}}
{{- $_ := merge $destination (dict "server_name" "streamkeep" "ca_file" "/tls/ca.crt" "certificate_file" "/tls/tls.crt" "key_file" "/tls/tls.key") -}}
{{- end -}}
{{- $link := set (deepCopy .Values.mirror.link) "destination" $destination -}}
{{- with $link.settings }}{{ $_ := set $link "settings" (include "streamkeep.texts" . | fromJson) }}{{ end -}}
{{- toToml $link -}}
{{- end -}}

{{- define "streamkeep.pod.mirror" -}}
certificate: mirror
tmp: 4Gi
metrics: 7409
{{ include "streamkeep.spread" (list . "mirror" "kubernetes.io/hostname") }}
containers:
- name: mirror
  args: [mirror, run, /link/link.toml, --metrics-listen, "0.0.0.0:7409"{{ if .Values.mirror.reverse }}, --reverse{{ end }}]
  env:
  - {{ include "streamkeep.bootstrapVariable" . }}
  # A link reads its file only when it starts, so a change must restart it.
  - {name: LINK_CHECKSUM, value: {{ include "streamkeep.linkFile" . | sha256sum | quote }}}
  ports: [{name: metrics, containerPort: 7409}]
  # The link's event loop answers these probes. They do not depend on the source, whose outage a link waits out.
  startupProbe: {httpGet: {path: /metrics, port: metrics}, periodSeconds: 1, timeoutSeconds: 5, failureThreshold: 120}
  livenessProbe: {httpGet: {path: /metrics, port: metrics}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
  volumeMounts:
  - {name: link, mountPath: /link, readOnly: true}
  {{- if .Values.mirror.sourceSecret }}
  - {name: source, mountPath: /source, readOnly: true}
  {{- end }}
volumes:
- {name: link, configMap: {name: {{ include "streamkeep.name" . }}-mirror}}
{{- with .Values.mirror.sourceSecret }}
- {name: source, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
{{- end }}
{{- end -}}

{{- if .Values.mirror.enabled }}
{{ include "streamkeep.deployment" (list . "mirror") }}
---
apiVersion: v1
kind: ConfigMap
{{ include "streamkeep.metadata" (list . "mirror" "mirror") }}
data: {{- dict "link.toml" (include "streamkeep.linkFile" .) | toYaml | nindent 2 }}
{{- end }}
