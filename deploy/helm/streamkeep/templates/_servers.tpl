{{/* What coordinators and brokers have in common. Each template takes (root, role). */}}

{{/* The settings as JSON: the chart's defaults, and over them the user's. */}}
{{- define "streamkeep.settings" -}}
{{- $values := (first .).Values -}}
{{- $role := last . -}}
{{- $settings := dict "log_level" "info" -}}
{{- if eq $role "broker" }}{{ $_ := set $settings "stop_catch_up_ms" "45000" }}{{ end -}}
{{- if $values.security.enabled -}}
{{- $_ := merge $settings (dict
  "tls_certificate_file" "/tls/tls.crt"
  "tls_key_file" "/tls/tls.key"
  "tls_ca_file" "/tls/ca.crt"
  "tls_server_name" "streamkeep"
  "authentication" "certificate,scram"
  "broker_principals" "User:broker"
  "coordinator_principals" "User:coordinator"
  "authorizer" "acl"
  "super_users" (prepend $values.security.superUsers "User:admin" | join ";")) -}}
{{- with $values.security.oidc }}{{ if .issuer -}}
{{- $_ := mergeOverwrite $settings (dict "authentication" "certificate,scram,oidc" "oidc_issuer" .issuer "oidc_audience" .audience) -}}
{{- if .serviceAccounts -}}
{{- $_ := merge $settings (dict
  "oidc_jwks" "https://kubernetes.default.svc/openid/v1/jwks"
  "oidc_jwks_ca_file" "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt"
  "oidc_jwks_token_file" "/var/run/secrets/kubernetes.io/serviceaccount/token") -}}
{{- end -}}
{{- end }}{{ end -}}
{{- else -}}
{{- $_ := set $settings "authentication" "anonymous" -}}
{{- end -}}
{{- $given := include "streamkeep.texts" (get $values (print $role "s")).settings | fromJson -}}
{{- mergeOverwrite $settings $given | toJson -}}
{{- end -}}

{{- define "streamkeep.settingVariables" -}}
{{- range $name, $text := include "streamkeep.settings" . | fromJson }}
- {name: {{ printf "STREAMKEEP_%s_%s" (last $) $name | replace "." "_" | upper }}, value: {{ include "streamkeep.literal" $text | quote }}}
{{- end }}
{{- end -}}

{{/* Takes the prefix of an outside listener's variables instead of a role. */}}
{{- define "streamkeep.outsideCertificate" -}}
{{- if (first .).Values.outside.tlsSecret }}
- {name: {{ last . }}_TLS_CERTIFICATE_FILE, value: /outside-tls/tls.crt}
- {name: {{ last . }}_TLS_KEY_FILE, value: /outside-tls/tls.key}
{{- end }}
{{- end -}}

{{- define "streamkeep.serverMounts" -}}
{{- $values := (first .).Values -}}
- {name: data, mountPath: /data}
- {name: addresses, mountPath: /addresses, readOnly: true}
{{- if $values.security.enabled }}
- {name: tls, mountPath: /tls, readOnly: true}
{{- end }}
{{- if and $values.outside.enabled $values.outside.tlsSecret }}
- {name: outside-tls, mountPath: /outside-tls, readOnly: true}
{{- end }}
{{- end -}}

{{- define "streamkeep.serverVolumes" -}}
{{- $values := (first .).Values -}}
- {name: addresses, configMap: {name: {{ include "streamkeep.name" (first .) }}-addresses}}
{{- if $values.security.enabled }}
- {name: tls, secret: {secretName: {{ include "streamkeep.tlsSecret" . | quote }}, defaultMode: 0440}}
{{- end }}
{{- if and $values.outside.enabled $values.outside.tlsSecret }}
- {name: outside-tls, secret: {secretName: {{ quote $values.outside.tlsSecret }}, defaultMode: 0440}}
{{- end }}
{{- end -}}

{{- define "streamkeep.serverPod" -}}
{{- $values := (first .).Values -}}
{{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "streamkeep.selector" . | fromYaml)) -}}
tmp: 64Mi
securityContext: {fsGroupChangePolicy: OnRootMismatch}
# The API server gives its public keys only to service accounts.
automountServiceAccountToken: {{ $values.security.oidc.serviceAccounts }}
{{ include "streamkeep.spread" (append . $values.brokers.racks.label) }}
affinity:
  podAntiAffinity:
    {{- if eq (get $values (print (last .) "s")).antiAffinity "hard" }}
    requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $apart }}]
    {{- else }}
    preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $apart }}}]
    {{- end }}
{{- end -}}

{{/* The template of a role's pods. Any change to it restarts them. */}}
{{- define "streamkeep.serverTemplate" -}}
{{- $root := first . -}}
{{- $pod := include "streamkeep.pod" (append . (get $root.Values (print (last .) "s"))) | fromYaml -}}
{{- with $root.Values.outside }}{{ if .enabled -}}
{{- /* A server reads its addresses only when it starts. Counts are left out, so that scaling restarts nobody. */ -}}
{{- $_ := set $pod.metadata.annotations "streamkeep/outside" (printf "%s %s %v" .type .host .nodePortBase) -}}
{{- end }}{{ end -}}
{{- toYaml $pod -}}
{{- end -}}

{{- define "streamkeep.statefulSet" -}}
{{- $root := first . -}}
{{- $role := last . -}}
{{- $values := get $root.Values (print $role "s") -}}
apiVersion: apps/v1
kind: StatefulSet
{{ include "streamkeep.metadata" (append . $role) }}
spec:
  serviceName: {{ include "streamkeep.name" $root }}-{{ $role }}
  replicas: {{ $values.count }}
  # Pods count from 1, as ids do.
  ordinals: {start: 1}
  # Together, or a cold start would wait for a quorum that the first one alone can never be.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "streamkeep.selector" . | nindent 6 }}
  template: {{- include "streamkeep.serverTemplate" . | nindent 4 }}
  volumeClaimTemplates:
  {{- range until (int ($values.storage.volumes | default 1)) }}
  {{- /* The API server adds the version and the kind, and Argo CD would report them as a difference. */}}
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: data{{ if . }}{{ add1 . }}{{ end }}
      {{- with $values.storage.labels }}
      labels: {{ toJson . }}
      {{- end }}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: {{ quote $values.storage.size }}}}
      {{- with $values.storage.className }}
      storageClassName: {{ quote . }}
      {{- end }}
  {{- end }}
---
{{ include "streamkeep.disruptionBudget" . }}
{{- end -}}
