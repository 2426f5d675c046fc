{{- define "streamkeep.pod.coordinator" -}}
{{- $this := list . "coordinator" -}}
{{- $isOutside := and .Values.outside.enabled .Values.outside.streamkeep -}}
{{- $members := list -}}
{{- range (include "streamkeep.servers" . | fromJson).servers -}}
{{- if eq .role "coordinator" }}{{ $members = append $members (printf "%s@%s:7101" .id .pod) }}{{ end -}}
{{- end -}}
{{ include "streamkeep.serverPod" $this }}
metrics: 7109
# streamctl in this pod is the admin. Whoever may exec here can read the coordinator's own key anyway.
certificate: admin
terminationGracePeriodSeconds: 30
containers:
- name: coordinator
  args: [coordinator]
  env:
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: STREAMKEEP_COORDINATOR_ID, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
  - {name: STREAMKEEP_COORDINATOR_ADVERTISED_FILE, value: /addresses/$(POD_NAME).grpc}
  - {name: STREAMKEEP_COORDINATOR_INITIAL_MEMBERS, value: {{ join "," $members | quote }}}
  - {name: STREAMKEEP_BOOTSTRAP, value: "localhost:7101"}
  - {name: STREAMCTL_REGISTRY_FILE, value: /streamctl-registry/registry.toml}
  {{- if $isOutside }}
  - {name: STREAMKEEP_COORDINATOR_LISTENERS_OUTSIDE_LISTEN, value: "0.0.0.0:7111"}
  - {name: STREAMKEEP_COORDINATOR_LISTENERS_OUTSIDE_ADVERTISED_FILE, value: /addresses/$(POD_NAME).grpc-outside}
  {{- include "streamkeep.outsideCertificate" (list . "STREAMKEEP_COORDINATOR_LISTENERS_OUTSIDE") | nindent 2 }}
  {{- end }}
  {{- include "streamkeep.settingVariables" $this | nindent 2 }}
  ports:
  - {name: grpc, containerPort: 7101}
  - {name: metrics, containerPort: 7109}
  {{- if $isOutside }}
  - {name: grpc-outside, containerPort: 7111}
  {{- end }}
  # The port opens when the metadata log has been read.
  startupProbe: {grpc: {port: 7101}, periodSeconds: 1, timeoutSeconds: 5, failureThreshold: 600}
  livenessProbe: {grpc: {port: 7101}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
  readinessProbe: {grpc: {port: 7101, service: ready}, periodSeconds: 2, timeoutSeconds: 5}
  volumeMounts: {{- include "streamkeep.serverMounts" $this | nindent 2 }}
  - {name: streamctl-registry, mountPath: /streamctl-registry, readOnly: true}
volumes: {{- include "streamkeep.serverVolumes" $this | nindent 0 }}
# It is mounted even without a registry, so that turning one on or off restarts no coordinator.
- name: streamctl-registry
  projected:
    defaultMode: 0440
    sources:
    - configMap: {name: {{ include "streamkeep.name" . }}-streamctl-registry, optional: true}
    - secret: {name: {{ include "streamkeep.name" . }}-streamctl-registry, optional: true}
{{- end -}}

{{ include "streamkeep.statefulSet" (list . "coordinator") }}
