{{- define "streamkeep.pod.broker" -}}
{{- $this := list . "broker" -}}
{{- $name := include "streamkeep.name" . -}}
{{- $outside := .Values.outside.enabled | ternary .Values.outside dict -}}
{{- $racks := .Values.brokers.racks -}}
{{- $tierKeys := and .Values.tier.enabled .Values.tier.keysSecret -}}
{{- $volumes := untilStep 2 (add1 .Values.brokers.storage.volumes | int) 1 -}}
{{ include "streamkeep.serverPod" $this }}
metrics: 7209
serviceAccountName: {{ $name }}-broker
# For replicas that have to catch up before this one may go, then for its leaders to move.
terminationGracePeriodSeconds: 60
{{- if $racks.enabled }}
initContainers:
# Only this container may ask the API server.
- name: read-zone
  command: [python, /zone-reader/read_zone.py, /zone/name]
  env:
  - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
  - {name: ZONE_LABEL, value: {{ quote $racks.label }}}
  resources:
    requests: {cpu: 50m, memory: 32Mi}
    limits: {memory: 128Mi}
  volumeMounts:
  - {name: zone-reader, mountPath: /zone-reader}
  - {name: zone, mountPath: /zone}
  - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
{{- end }}
containers:
- name: broker
  args: [broker]
  env:
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: STREAMKEEP_BROKER_ID, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
  - {name: STREAMKEEP_BROKER_ADVERTISED_FILE, value: /addresses/$(POD_NAME).grpc}
  - {name: STREAMKEEP_BROKER_LISTENERS_KAFKA_PROTOCOL, value: kafka}
  - {name: STREAMKEEP_BROKER_LISTENERS_KAFKA_LISTEN, value: "0.0.0.0:9092"}
  - {name: STREAMKEEP_BROKER_LISTENERS_KAFKA_ADVERTISED_FILE, value: /addresses/$(POD_NAME).kafka}
  - {name: STREAMKEEP_BROKER_COORDINATORS, value: "{{ $name }}:7101"}
  - {{ include "streamkeep.bootstrapVariable" . }}
  {{- if $volumes }}
  - {name: STREAMKEEP_BROKER_DATA_DIRS, value: "/data/broker{{ range $volumes }},/data{{ . }}/broker{{ end }}"}
  {{- end }}
  {{- if $racks.enabled }}
  - {name: STREAMKEEP_BROKER_RACK_FILE, value: /zone/name}
  {{- end }}
  {{- if .Values.tier.enabled }}
  - {name: STREAMKEEP_BROKER_TIER_CREDENTIALS, value: {{ include "streamkeep.tierCredentials" . }}}
  - {name: STREAMKEEP_BROKER_TIER_OPTIONS, value: {{ include "streamkeep.tierOptions" . | quote }}}
  {{- end }}
  {{- if $outside.streamkeep }}
  - {name: STREAMKEEP_BROKER_LISTENERS_OUTSIDE_LISTEN, value: "0.0.0.0:7211"}
  - {name: STREAMKEEP_BROKER_LISTENERS_OUTSIDE_RECORD_PORT, value: "7212"}
  - {name: STREAMKEEP_BROKER_LISTENERS_OUTSIDE_ADVERTISED_FILE, value: /addresses/$(POD_NAME).grpc-outside}
  - {name: STREAMKEEP_BROKER_LISTENERS_OUTSIDE_ADVERTISED_RECORD_PORT_FILE, value: /addresses/$(POD_NAME).records-outside}
  {{- include "streamkeep.outsideCertificate" (list . "STREAMKEEP_BROKER_LISTENERS_OUTSIDE") | nindent 2 }}
  {{- end }}
  {{- if $outside.kafka }}
  - {name: STREAMKEEP_BROKER_LISTENERS_KAFKAOUTSIDE_PROTOCOL, value: kafka}
  - {name: STREAMKEEP_BROKER_LISTENERS_KAFKAOUTSIDE_LISTEN, value: "0.0.0.0:9094"}
  - {name: STREAMKEEP_BROKER_LISTENERS_KAFKAOUTSIDE_ADVERTISED_FILE, value: /addresses/$(POD_NAME).kafka-outside}
  {{- include "streamkeep.outsideCertificate" (list . "STREAMKEEP_BROKER_LISTENERS_KAFKAOUTSIDE") | nindent 2 }}
  {{- end }}
  {{- include "streamkeep.settingVariables" $this | nindent 2 }}
  ports:
  - {name: grpc, containerPort: 7201}
  - {name: records, containerPort: 7202}
  - {name: kafka, containerPort: 9092}
  - {name: metrics, containerPort: 7209}
  {{- if $outside.streamkeep }}
  - {name: grpc-outside, containerPort: 7211}
  - {name: records-outside, containerPort: 7212}
  {{- end }}
  {{- if $outside.kafka }}
  - {name: kafka-outside, containerPort: 9094}
  {{- end }}
  # The port opens when the logs have been read, which takes long after a crash with much data.
  startupProbe: {grpc: {port: 7201}, periodSeconds: 1, timeoutSeconds: 5, failureThreshold: 3600}
  livenessProbe: {grpc: {port: 7201}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
  readinessProbe: {grpc: {port: 7201, service: ready}, periodSeconds: 2, timeoutSeconds: 5}
  volumeMounts: {{- include "streamkeep.serverMounts" $this | nindent 2 }}
  {{- range $volumes }}
  - {name: data{{ . }}, mountPath: /data{{ . }}}
  {{- end }}
  {{- if $racks.enabled }}
  - {name: zone, mountPath: /zone, readOnly: true}
  {{- end }}
  {{- if $tierKeys }}
  - {name: tier-keys, mountPath: /etc/streamkeep-tier, readOnly: true}
  {{- end }}
volumes: {{- include "streamkeep.serverVolumes" $this | nindent 0 }}
{{- if $racks.enabled }}
- {name: zone-reader, configMap: {name: {{ $name }}-zone-reader}}
- {name: zone, emptyDir: {sizeLimit: 1Mi}}
- name: api-access
  projected:
    sources:
    - serviceAccountToken: {path: token, expirationSeconds: 3600}
    - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
{{- end }}
{{- if $tierKeys }}
- {name: tier-keys, secret: {secretName: {{ quote $tierKeys }}, defaultMode: 0440}}
{{- end }}
{{- end -}}

{{- $name := include "streamkeep.name" . -}}
{{ include "streamkeep.statefulSet" (list . "broker") }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "streamkeep.metadata" (list . "broker" "broker" (dict "annotations" .Values.brokers.serviceAccountAnnotations)) }}
automountServiceAccountToken: false
{{- if .Values.brokers.racks.enabled }}
{{- $reader := printf "streamkeep:%s:%s:zone-reader" .Release.Namespace $name }}
{{- $metadata := include "streamkeep.metadata" (list . "broker" "" (dict "name" $reader)) | fromYaml }}
{{- $_ := unset $metadata.metadata "namespace" }}
---
apiVersion: v1
kind: ConfigMap
{{ include "streamkeep.metadata" (list . "broker" "zone-reader") }}
data: {{- (.Files.Glob "files/read_zone.py").AsConfig | nindent 2 }}
---
# Nodes belong to no namespace, so it takes a cluster role to see the label of one.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ toYaml $metadata }}
rules: [{apiGroups: [""], resources: [nodes], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
{{ toYaml $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $reader }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}-broker, namespace: {{ quote .Release.Namespace }}}]
{{- end }}
