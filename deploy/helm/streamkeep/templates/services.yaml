{{- $servers := (include "streamkeep.servers" . | fromJson).servers -}}
{{- $ports := dict
  "coordinator" (list (dict "name" "grpc" "port" 7101))
  "broker" (list (dict "name" "grpc" "port" 7201) (dict "name" "records" "port" 7202) (dict "name" "kafka" "port" 9092)) -}}
# Where clients and brokers begin: any coordinator that is ready. It names the brokers.
apiVersion: v1
kind: Service
{{ include "streamkeep.metadata" (list . "coordinator" "") }}
spec:
  selector: {{- include "streamkeep.selector" (list . "coordinator") | nindent 4 }}
  ports: [{name: grpc, port: 7101}]
---
# Where Kafka clients begin: any broker that is ready.
apiVersion: v1
kind: Service
{{ include "streamkeep.metadata" (list . "broker" "kafka") }}
spec:
  selector: {{- include "streamkeep.selector" (list . "broker") | nindent 4 }}
  ports: [{name: kafka, port: 9092}]
---
# What each server advertises. A pod that `kubectl scale` adds has no Service and no entry here, so it does not start.
apiVersion: v1
kind: ConfigMap
{{ include "streamkeep.metadata" (list . "broker" "addresses") }}
data:
  {{- range $server := $servers }}
  {{- range get $ports .role }}{{ if ne .name "records" }}
  {{ $server.pod }}.{{ .name }}: "{{ $server.pod }}.{{ $.Release.Namespace }}.svc:{{ .port }}"
  {{- end }}{{ end }}
  {{- range .outside }}
  {{ $server.pod }}.{{ .name }}-outside: "{{ if ne .name "records" }}{{ $server.host }}:{{ end }}{{ .advertised }}"
  {{- end }}
  {{- end }}
{{- range $role, $own := $ports }}
---
# Names and finds the pods.
apiVersion: v1
kind: Service
{{ include "streamkeep.metadata" (list $ $role $role) }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "streamkeep.selector" (list $ $role) | nindent 4 }}
  ports: {{- toYaml $own | nindent 2 }}
{{- end }}
{{- range $server := $servers }}
---
# Its address stays when the pod's changes, so nobody waits for a DNS cache. A server is ready only once the others
# have reached it.
apiVersion: v1
kind: Service
{{ include "streamkeep.metadata" (list $ .role (printf "%s-%s" .role .id)) }}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ .pod }}}
  ports: {{- get $ports .role | toYaml | nindent 2 }}
{{- if .outside }}
{{- $outside := $.Values.outside }}
{{- $annotations := dict }}
{{- range $key, $text := $outside.annotations }}{{ $_ := set $annotations $key (include "streamkeep.expand" (list $server $text)) }}{{ end }}
---
apiVersion: v1
kind: Service
{{ include "streamkeep.metadata" (list $ .role (printf "%s-%s-outside" .role .id) (dict "annotations" $annotations)) }}
spec:
  type: {{ $outside.type }}
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ .pod }}}
  ports:
  {{- range .outside }}
  - {name: {{ .name }}, port: {{ .port }}{{ if eq $outside.type "NodePort" }}, nodePort: {{ .advertised }}{{ end }}}
  {{- end }}
  {{- with $outside.loadBalancer }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end }}
{{- end }}
