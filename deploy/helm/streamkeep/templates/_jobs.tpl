{{/* What the chart's jobs have in common. Their program is files/streamkeep_chart. */}}

{{/* The ACLs that the enabled components need, under the key `acls`. */}}
{{- define "streamkeep.componentAcls" -}}
acls:
{{- if .Values.registry.enabled }}
- {principal: "User:registry", role: registry}
{{- end }}
{{- if .Values.console.enabled }}
- {principal: "User:console", operations: [describe], cluster: true, topics: ["*"], groups: ["*"]}
- {principal: "User:console", operations: [describe], prefix: true, topics: [__]}
{{- end }}
{{- with include "streamkeep.consoleRegistryUser" . }}
- {principal: "User:{{ . }}", operations: [read, write, delete, alter], subjects: ["*"]}
{{- end }}
{{- with (include "streamkeep.registryUser" . | fromJson).name }}
- {principal: "User:{{ . }}", operations: [read, write, delete, alter], subjects: ["*"]}
{{- end }}
{{- if .Values.connect.enabled }}
- {principal: "User:connect", role: connect}
{{- end }}
{{- if .Values.backup.enabled }}
- {principal: "User:backup", role: operator}
{{- end }}
{{- with .Values.mirror }}{{ if .enabled }}
- {principal: "User:mirror", role: mirror-destination, topics: ["*"], groups: ["*"]}
- {principal: "User:mirror", role: mirror-source, topics: ["*"], groups: ["*"]}
{{- if or .link.acls .link.users }}
- {principal: "User:mirror", operations: [alter], cluster: true}
{{- end }}
{{- if .operator }}
- {principal: "User:mirror", role: operator}
- {principal: "User:mirror", operations: [all], prefix: true, topics: [__drill.], groups: [__drill.], transactionalIds: [__drill.]}
{{- end }}
{{- end }}{{ end }}
{{- end -}}

{{/* What the jobs are to bring about, as JSON. files/streamkeep_chart/plan.py reads it. It contains no secrets. */}}
{{- define "streamkeep.plan" -}}
{{- $name := include "streamkeep.name" . -}}
{{- $users := list -}}
{{- $declared := .Values.users | default list -}}
{{- with include "streamkeep.consoleRegistryUser" . }}{{ $declared = append $declared (dict "name" . "updatePassword" true) }}{{ end -}}
{{- range $declared -}}
{{- $users = append $users (dict
  "name" .name
  "secret" (.passwordSecret | default (printf "%s-user-%s" $name .name))
  "is_generated" (not .passwordSecret)
  "update_password" (.updatePassword | default false)) -}}
{{- end -}}
{{- $topics := dict -}}
{{- range .Values.topics -}}
{{- $topic := set (pick . "partitions") "settings" (include "streamkeep.texts" (.settings | default dict) | fromJson) -}}
{{- with .replicationFactor }}{{ $_ := set $topic "replication_factor" . }}{{ end -}}
{{- $_ := set $topics .name $topic -}}
{{- end -}}
{{- $settings := dict -}}
{{- range list "coordinator" "broker" }}{{ $_ := set $settings . (include "streamkeep.settings" (list $ .) | fromJson) }}{{ end -}}
{{- $outsideNames := list -}}
{{- range (include "streamkeep.servers" . | fromJson).servers }}{{ if .outside }}{{ $outsideNames = append $outsideNames .host }}{{ end }}{{ end -}}
{{- $components := .Values.security.enabled | ternary (include "streamkeep.componentAcls" . | fromYaml).acls nil -}}
{{- toPrettyJson (dict
  "name" $name
  "namespace" .Release.Namespace
  "labels" (include "streamkeep.releaseSelector" . | fromYaml)
  "image_name" (include "streamkeep.image" .)
  "coordinators" .Values.coordinators.count
  "brokers" .Values.brokers.count
  "volumes" .Values.brokers.storage.volumes
  "has_racks" .Values.brokers.racks.enabled
  "trust" (include "streamkeep.trust" .)
  "allow_new_ca" .Values.certificates.allowNewCa
  "certificates" (include "streamkeep.certificates" . | fromJson).certificates
  "outside_secret" (.Values.outside.enabled | ternary .Values.outside.tlsSecret "")
  "outside_names" (uniq $outsideNames)
  "users" $users
  "registry_user" (include "streamkeep.registryUser" . | fromJson | default nil)
  "acls" (concat ($components | default list) .Values.acls | default list)
  "quotas" .Values.quotas
  "prune" (ne (toString .Values.prune) "false")
  "tier_url" (.Values.tier.enabled | ternary .Values.tier.url "")
  "settings" $settings
  "confirm_topic_changes" (.Values.confirmTopicChanges | default false)
  "server_pods" (print (include "streamkeep.serverTemplate" (list . "coordinator")) (include "streamkeep.serverTemplate" (list . "broker")) | sha256sum)
  "topics" $topics) -}}
{{- end -}}

{{/* (root, job, further metadata): the ConfigMap with a job's program and plan. */}}
{{- define "streamkeep.jobProgram" -}}
apiVersion: v1
kind: ConfigMap
{{ include "streamkeep.metadata" (list (first .) (index . 1) (index . 1) (last .)) }}
data:
  {{- ((first .).Files.Glob "files/streamkeep_chart/*.py").AsConfig | nindent 2 }}
  {{- dict "plan.json" (include "streamkeep.plan" (first .)) | toYaml | nindent 2 }}
{{- end -}}

{{/* (root, job, further metadata): an account that may read the release's claims, pods and plan, keep its secrets, and create its record. */}}
{{- define "streamkeep.jobAccount" -}}
{{- $root := first . -}}
{{- $name := include "streamkeep.name" $root -}}
{{- $metadata := include "streamkeep.metadata" (list $root (index . 1) (index . 1) (last .)) -}}
{{- $plan := include "streamkeep.plan" $root | fromJson -}}
{{- $isIssuer := eq $plan.trust "chart" -}}
{{- $isHook := eq (index . 1) "prepare" -}}
{{- $created := compact (list (ternary "secrets" "" $isIssuer) "configmaps") -}}
{{- $secrets := compact (list $plan.outside_secret (ternary (print $name "-ca") "" $isIssuer)) -}}
{{- range $plan.certificates }}{{ $secrets = append $secrets .secret }}{{ end -}}
{{- range append $plan.users $plan.registry_user | compact }}{{ if .is_generated -}}
{{- $secrets = append $secrets .secret }}{{ $created = prepend $created "secrets" | uniq -}}
{{- end }}{{ end -}}
apiVersion: v1
kind: ServiceAccount
{{ $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ $metadata }}
rules:
- {apiGroups: [""], resources: [persistentvolumeclaims{{ if $isHook }}, pods{{ end }}], verbs: [list]}
- {apiGroups: [""], resources: [configmaps], verbs: [get], resourceNames: [{{ $name }}-provision{{ if $isHook }}, {{ $name }}-owned{{ end }}]}
{{- with $secrets }}
- {apiGroups: [""], resources: [secrets], verbs: [get{{ if $isIssuer }}, update{{ end }}], resourceNames: {{ toJson . }}}
{{- end }}
# Kubernetes cannot restrict this verb to names.
- {apiGroups: [""], resources: {{ toJson $created }}, verbs: [create]}
{{- if $isIssuer }}
- {apiGroups: [""], resources: [configmaps], verbs: [get, update], resourceNames: [{{ $name }}-ca]}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-{{ index . 1 }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}-{{ index . 1 }}, namespace: {{ quote $root.Release.Namespace }}}]
{{- end -}}

{{/* (root, job[, further volume]): the pod that runs a job. The further volume is mounted under its name. */}}
{{- define "streamkeep.jobPod" -}}
{{- $job := index . 1 -}}
restartPolicy: Never
tmp: 16Mi
containers:
- name: {{ $job }}
  command: [python, -u, -m, streamkeep_chart, {{ $job }}]
  workingDir: /chart
  terminationMessagePolicy: FallbackToLogsOnError
  env:
  - {{ include "streamkeep.bootstrapVariable" (first .) }}
  {{- if eq $job "provision" }}
  - {name: STREAMKEEP_CHART_IMAGE, value: {{ include "streamkeep.image" (first .) | quote }}}
  {{- end }}
  volumeMounts:
  - {name: program, mountPath: /chart/streamkeep_chart, readOnly: true}
  {{- range slice . 2 }}
  - {name: {{ .name }}, mountPath: /{{ .name }}, readOnly: true}
  {{- end }}
volumes:
{{- /* These two compare the cluster with the values last applied, which a refused upgrade has not changed. */}}
- {name: program, configMap: {name: {{ include "streamkeep.name" (first .) }}-{{ has $job (list "test" "wait") | ternary "provision" (eq $job "check" | ternary "prepare" $job) }}}}
{{- range slice . 2 }}
- {{ toJson . }}
{{- end }}
{{- end -}}
