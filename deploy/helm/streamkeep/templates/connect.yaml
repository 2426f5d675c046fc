{{- define "streamkeep.pod.connect" -}}
certificate: connect
tmp: 1Gi
metrics: 7309
{{ include "streamkeep.spread" (list . "connect" "kubernetes.io/hostname") }}
containers:
- name: connect
  image: {{ .Values.connect.image | default (include "streamkeep.image" .) | quote }}
  args: {{ concat (list "connect" "worker" "--metrics-listen" "0.0.0.0:7309") .Values.connect.args | toJson | include "streamkeep.literal" }}
  env: [{{ include "streamkeep.bootstrapVariable" . }}]
  ports: [{name: metrics, containerPort: 7309}]
  # The worker's event loop answers these probes, so a blocked worker is restarted.
  startupProbe: {httpGet: {path: /metrics, port: metrics}, periodSeconds: 1, timeoutSeconds: 5, failureThreshold: 120}
  livenessProbe: {httpGet: {path: /metrics, port: metrics}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
{{- with .Values.connect.secret }}
  volumeMounts: [{name: secrets, mountPath: /secrets, readOnly: true}]
volumes: [{name: secrets, secret: {secretName: {{ quote . }}, defaultMode: 0440}}]
{{- end }}
{{- end -}}

{{- if .Values.connect.enabled }}
{{ include "streamkeep.deployment" (list . "connect") }}
{{- end }}
