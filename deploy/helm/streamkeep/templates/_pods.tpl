{{/* What all pods have in common. */}}

{{/*
(root, component, the workload's values): the `metadata` and `spec` of a pod.

The template "streamkeep.pod.COMPONENT" gives what is particular to it, as a pod's `spec` with these further keys:
`certificate`, the role as which its commands log in; `tmp`, the size of /tmp; and `metrics`, the port to scrape.
*/}}
{{- define "streamkeep.pod" -}}
{{- $root := first . -}}
{{- $component := index . 1 -}}
{{- $values := last . -}}
{{- $options := mergeOverwrite (deepCopy $root.Values.pods) (deepCopy $values.pod) -}}
{{- $own := include (print "streamkeep.pod." $component) $root | fromYaml -}}
{{- with $own.Error }}{{ fail (printf "the pod of the %s is not valid YAML: %s" $component .) }}{{ end -}}
{{- $spec := omit $own "certificate" "tmp" "metrics" -}}
{{- $container := first $spec.containers -}}
{{- $env := $container.env | default list -}}
{{- $mounts := $container.volumeMounts | default list -}}
{{- $volumes := $spec.volumes | default list -}}

{{- if and $own.certificate $root.Values.security.enabled -}}
{{- $folder := eq $own.certificate "admin" | ternary "admin" "tls" -}}
{{- $env = concat $env (list
  (dict "name" "STREAMKEEP_CA_FILE" "value" (printf "/%s/ca.crt" $folder))
  (dict "name" "STREAMKEEP_CERTIFICATE_FILE" "value" (printf "/%s/tls.crt" $folder))
  (dict "name" "STREAMKEEP_KEY_FILE" "value" (printf "/%s/tls.key" $folder))
  (dict "name" "STREAMKEEP_SERVER_NAME" "value" "streamkeep")) -}}
{{- $secret := dict "secretName" (include "streamkeep.tlsSecret" (list $root $own.certificate)) "defaultMode" 0440 -}}
{{- /* The first installation has no certificates yet when these jobs run. */ -}}
{{- if has $component (list "check" "prepare") }}{{ $_ := set $secret "optional" true }}{{ end -}}
{{- $mounts = append $mounts (dict "name" $folder "mountPath" (print "/" $folder) "readOnly" true) -}}
{{- $volumes = append $volumes (dict "name" $folder "secret" $secret) -}}
{{- end -}}
{{- /* These create topics. With security they cannot do so too early, because their ACLs wait for the brokers. */ -}}
{{- if and (has $component (list "registry" "connect" "mirror")) (not $root.Values.security.enabled) (gt (int $root.Values.brokers.count) 1) -}}
{{- $wait := include "streamkeep.jobPod" (list $root "wait") | fromYaml -}}
{{- $_ := set (first $wait.containers) "resources" ($root.Values.jobs.resources | default dict) -}}
{{- $_ := set $spec "initContainers" $wait.containers -}}
{{- $volumes = concat $volumes $wait.volumes -}}
{{- end -}}
{{- with $own.tmp -}}
{{- $mounts = append $mounts (dict "name" "tmp" "mountPath" "/tmp") -}}
{{- $volumes = append $volumes (dict "name" "tmp" "emptyDir" (dict "sizeLimit" .)) -}}
{{- end -}}

{{- range $kind, $used := dict "env" $env "volumes" (concat $mounts $volumes | default list) -}}
{{- range $given := get $options $kind | default list }}{{ range $used }}{{ if eq .name ($given.name | default "") -}}
{{- fail (printf "the pod of the %s already has %s in its %s" $component .name $kind) -}}
{{- end }}{{ end }}{{ end -}}
{{- end -}}
{{- range $options.env }}{{ if and (regexMatch "^STREAMKEEP_(BROKER|COORDINATOR)_" .name) (not (contains "_LISTENERS_" .name)) -}}
{{- fail (printf "env cannot set %s: use brokers.settings or coordinators.settings" .name) -}}
{{- end }}{{ end -}}
{{- $_ := set $container "env" (concat $env ($options.env | default list) | default list) -}}
{{- with $options.envFrom }}{{ $_ := set $container "envFrom" . }}{{ end -}}
{{- $_ := set $container "volumeMounts" (concat $mounts ($options.volumeMounts | default list) | default list) -}}
{{- $_ := set $spec "volumes" (concat $volumes ($options.volumes | default list) | default list) -}}
{{- $_ := set $container "resources" ($values.resources | default dict) -}}
{{- range concat $spec.containers ($spec.initContainers | default list) -}}
{{- $_ := merge . (dict "image" (include "streamkeep.image" $root) "imagePullPolicy" $root.Values.image.pullPolicy) -}}
{{- $_ := set . "securityContext" (dict "readOnlyRootFilesystem" true "allowPrivilegeEscalation" false "capabilities" (dict "drop" (list "ALL"))) -}}
{{- end -}}

{{- $security := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- /* Any user will do. This group makes volumes writable and secrets readable. */ -}}
{{- if not $root.Values.openShift }}{{ $_ := set $security "fsGroup" 1000 }}{{ end -}}
{{- $spec = mergeOverwrite (dict "enableServiceLinks" false "automountServiceAccountToken" false "securityContext" $security) $spec -}}
{{- $apart := deepCopy (dig "affinity" "podAntiAffinity" dict $spec) -}}
{{- range $kind, $terms := $apart -}}
{{- $_ := set $apart $kind (concat $terms (dig "affinity" "podAntiAffinity" $kind list $options)) -}}
{{- end -}}
{{- $_ := mergeOverwrite $spec (pick $options "nodeSelector" "tolerations" "affinity" "priorityClassName" "securityContext") -}}
{{- with $apart }}{{ $_ := mergeOverwrite $spec.affinity.podAntiAffinity . }}{{ end -}}
{{- with $options.topologySpreadConstraints -}}
{{- $spread := . -}}
{{- $keys := list -}}
{{- range . -}}
{{- $keys = append $keys .topologyKey -}}
{{- if not (hasKey . "labelSelector") -}}
{{- $_ := set . "labelSelector" (dict "matchLabels" (include "streamkeep.selector" (list $root $component) | fromYaml)) -}}
{{- end -}}
{{- end -}}
{{- range $spec.topologySpreadConstraints }}{{ if not (has .topologyKey $keys) }}{{ $spread = append $spread . }}{{ end }}{{ end -}}
{{- $_ := set $spec "topologySpreadConstraints" $spread -}}
{{- end -}}
{{- /* A pod that has an account of its own needs that account's permissions. */ -}}
{{- $_ := merge $spec (pick $options "serviceAccountName") -}}
{{- range $root.Values.image.pullSecrets -}}
{{- $_ := set $spec "imagePullSecrets" (append ($spec.imagePullSecrets | default list) (dict "name" .)) -}}
{{- end -}}

{{- $annotations := $options.annotations | default dict -}}
{{- with $own.metrics }}{{ $_ := merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" (toString .)) }}{{ end -}}
{{- $labels := merge (include "streamkeep.selector" (list $root $component) | fromYaml) (dict "app.kubernetes.io/part-of" "streamkeep") -}}
{{- range keys ($options.labels | default dict) }}{{ if hasKey $labels . }}{{ fail (printf "a pod's labels cannot replace the chart's label %s" .) }}{{ end }}{{ end -}}
{{- $labels = merge $labels ($options.labels | default dict) $root.Values.commonLabels -}}
{{- dict "metadata" (dict "labels" $labels "annotations" $annotations) "spec" $spec | toYaml -}}
{{- end -}}

{{- define "streamkeep.bootstrapVariable" -}}
{name: STREAMKEEP_BOOTSTRAP, value: "{{ include "streamkeep.name" . }}:7101"}
{{- end -}}

{{/* (root, component, topology key): spreads a component's pods where it can. */}}
{{- define "streamkeep.spread" -}}
topologySpreadConstraints:
- maxSkew: 1
  topologyKey: {{ last . | quote }}
  whenUnsatisfiable: ScheduleAnyway
  labelSelector:
    matchLabels: {{- include "streamkeep.selector" (initial .) | nindent 6 }}
{{- end -}}

{{/* (root, component): a Deployment of the component whose values have the same name. */}}
{{- define "streamkeep.deployment" -}}
{{- $values := get (first .).Values (last .) -}}
apiVersion: apps/v1
kind: Deployment
{{ include "streamkeep.metadata" (append . (last .)) }}
spec:
  replicas: {{ dig "replicas" 1 $values }}
  selector:
    matchLabels: {{- include "streamkeep.selector" . | nindent 6 }}
  template: {{- include "streamkeep.pod" (append . $values) | nindent 4 }}
{{- end -}}

{{/* (root, component): drains take one pod at a time, and wait until it is ready elsewhere. */}}
{{- define "streamkeep.disruptionBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "streamkeep.metadata" (append . (last .)) }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "streamkeep.selector" . | nindent 6 }}
{{- end -}}

{{- define "streamkeep.tierOptions" -}}
{{- $pairs := list -}}
{{- range $name, $value := .Values.tier.options }}{{ $pairs = append $pairs (printf "%s=%s" $name (kindIs "string" $value | ternary $value (toJson $value))) }}{{ end -}}
{{- join "," $pairs | include "streamkeep.literal" -}}
{{- end -}}

{{- define "streamkeep.tierCredentials" -}}
{{- if .Values.tier.keysSecret }}/etc/streamkeep-tier/keys{{ else }}machine{{ end -}}
{{- end -}}
