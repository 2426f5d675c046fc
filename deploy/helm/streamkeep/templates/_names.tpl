{{/* Names, labels and addresses. A template that needs more than the root context takes a list that starts with it. */}}

{{/* The prefix of all names. StatefulSets' names may have 52 characters, of which "-coordinator" takes 12. */}}
{{- define "streamkeep.name" -}}
{{- $chart := lower .Chart.Name -}}
{{- $name := .Values.fullnameOverride | default (contains $chart .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $chart)) -}}
{{- if gt (len $name) 40 -}}
{{- $name = printf "%s-%s" (trunc 31 $name | trimSuffix "-") (sha256sum $name | trunc 8) -}}
{{- end -}}
{{- if not (regexMatch "^[a-z]([a-z0-9-]*[a-z0-9])?$" $name) -}}
{{- fail (printf "%q cannot name a Service: set fullnameOverride to lower-case letters, digits and hyphens, starting with a letter" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* Selects all pods of the release. */}}
{{- define "streamkeep.releaseSelector" -}}
app.kubernetes.io/name: {{ .Chart.Name | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* (root, component) */}}
{{- define "streamkeep.selector" -}}
{{ include "streamkeep.releaseSelector" (first .) }}
app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{/* (root, component, suffix of the name[, further metadata]) */}}
{{- define "streamkeep.metadata" -}}
{{- $root := first . -}}
{{- $own := dict
  "app.kubernetes.io/part-of" "streamkeep"
  "app.kubernetes.io/version" $root.Chart.AppVersion
  "app.kubernetes.io/managed-by" $root.Release.Service
  "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_") -}}
{{- $own = merge (include "streamkeep.selector" (slice . 0 2) | fromYaml) $own -}}
{{- range keys $root.Values.commonLabels }}{{ if hasKey $own . }}{{ fail (printf "commonLabels cannot replace the chart's label %s" .) }}{{ end }}{{ end -}}
{{- $labels := merge $own $root.Values.commonLabels -}}
{{- $name := list (include "streamkeep.name" $root) (index . 2) | compact | join "-" -}}
{{- $metadata := dict "name" $name "namespace" $root.Release.Namespace "labels" $labels -}}
{{- range $more := slice . 3 }}{{ range $key, $value := $more }}{{ if $value -}}
{{- $_ := mergeOverwrite $metadata (dict $key $value) -}}
{{- end }}{{ end }}{{ end -}}
metadata:
  {{- toYaml $metadata | nindent 2 }}
{{- end -}}

{{- define "streamkeep.image" -}}
{{- with .Values.image -}}
{{ .repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ include "streamkeep.text" .tag | default $.Chart.AppVersion }}{{ end }}
{{- end -}}
{{- end -}}

{{/* A value as the text of a setting. YAML reads `on` as true, and Helm would print large numbers with an exponent. */}}
{{- define "streamkeep.text" -}}
{{- if kindIs "string" . }}{{ . }}{{ else if kindIs "bool" . }}{{ ternary "on" "off" . }}{{ else }}{{ toJson . }}{{ end -}}
{{- end -}}

{{/* A user's text for `args` or `env`, where Kubernetes would expand `$(NAME)` and `$$`. */}}
{{- define "streamkeep.literal" -}}
{{- replace "$" "$$" . -}}
{{- end -}}

{{/* A map of settings with text values. */}}
{{- define "streamkeep.texts" -}}
{{- $texts := dict -}}
{{- range $name, $value := . }}{{ $_ := set $texts $name (include "streamkeep.text" $value) }}{{ end -}}
{{- toJson $texts -}}
{{- end -}}

{{/*
Every coordinator and broker, under the key `servers`. Services, advertised addresses and the names in certificates all
follow from this list. `outside` has a server's ports for outside clients, and is empty if it serves none.
*/}}
{{- define "streamkeep.servers" -}}
{{- $outside := .Values.outside -}}
{{- $ports := dict
  "coordinator" (list (dict "name" "grpc" "port" 7111 "offset" 100 "protocol" "streamkeep"))
  "broker" (list
    (dict "name" "grpc" "port" 7211 "offset" 200 "protocol" "streamkeep")
    (dict "name" "records" "port" 7212 "offset" 300 "protocol" "streamkeep")
    (dict "name" "kafka" "port" 9094 "offset" 400 "protocol" "kafka")) -}}
{{- $servers := list -}}
{{- range $role := list "coordinator" "broker" -}}
{{- range $index := until (int (get $.Values (print $role "s")).count) -}}
{{- $id := add1 $index -}}
{{- $pod := printf "%s-%s-%d" (include "streamkeep.name" $) $role $id -}}
{{- $server := dict "role" $role "id" (toString $id) "pod" $pod "outside" list -}}
{{- range get $ports $role -}}
{{- if and $outside.enabled (get $outside .protocol) -}}
{{- $advertised := eq $outside.type "NodePort" | ternary (add $outside.nodePortBase .offset $id) .port -}}
{{- $_ := set $server "outside" (append $server.outside (dict "name" .name "port" .port "advertised" $advertised)) -}}
{{- $_ := set $server "host" (include "streamkeep.expand" (list $server $outside.host)) -}}
{{- end -}}
{{- end -}}
{{- $servers = append $servers $server -}}
{{- end -}}
{{- end -}}
{{- dict "servers" $servers | toJson -}}
{{- end -}}

{{/* (server, text with placeholders) */}}
{{- define "streamkeep.expand" -}}
{{- $server := first . -}}
{{- last . | replace "{role}" $server.role | replace "{id}" $server.id | replace "{pod}" $server.pod | replace "{host}" ($server.host | default "") -}}
{{- end -}}

{{/* (root, role): the secret with that role's certificate. */}}
{{- define "streamkeep.tlsSecret" -}}
{{- get (first .).Values.certificates.secrets (last .) | default (printf "%s-%s-tls" (include "streamkeep.name" (first .)) (last .)) -}}
{{- end -}}

{{/*
The certificates that the release needs, under the key `certificates`. `required` are the names that clients are given,
and `names` also the other ways to write them. A certificate without names is only a client's.
*/}}
{{- define "streamkeep.certificates" -}}
{{- $name := include "streamkeep.name" . -}}
{{- $namespace := .Release.Namespace -}}
{{- $services := dict "coordinator" (list $name) "broker" (list (print $name "-kafka")) "registry" (list (print $name "-registry")) "gateway" (list (print $name "-gateway")) -}}
{{- $hosts := dict "coordinator" (list "streamkeep") "broker" (list "streamkeep") -}}
{{- range (include "streamkeep.servers" . | fromJson).servers -}}
{{- $_ := set $services .role (append (get $services .role) .pod) -}}
{{- if and .outside (not $.Values.outside.tlsSecret) }}{{ $_ := set $hosts .role (append (get $hosts .role) .host) }}{{ end -}}
{{- end -}}
{{- $roles := list "coordinator" "broker" "admin" -}}
{{- range list "registry" "gateway" "console" "connect" "mirror" "backup" -}}
{{- if (get $.Values . | default dict).enabled }}{{ $roles = append $roles . }}{{ end -}}
{{- end -}}
{{- $certificates := list -}}
{{- range $role := .Values.security.enabled | ternary $roles list -}}
{{- $required := get $hosts $role | default list -}}
{{- $other := hasKey $services $role | ternary $.Values.certificates.extraNames list -}}
{{- range get $services $role | default list -}}
{{- $required = append $required (printf "%s.%s.svc" . $namespace) -}}
{{- $other = concat $other (list . (printf "%s.%s" . $namespace) (printf "%s.%s.svc.%s" . $namespace $.Values.clusterDomain)) -}}
{{- end -}}
{{- $certificates = append $certificates (dict
  "role" $role
  "secret" (include "streamkeep.tlsSecret" (list $ $role))
  "required" (uniq $required)
  "names" (concat $required $other | default list | uniq)) -}}
{{- end -}}
{{- dict "certificates" $certificates | toJson -}}
{{- end -}}

{{/* Where the release's CA comes from. The hook refuses to change it by accident. */}}
{{- define "streamkeep.trust" -}}
{{- with .Values.certificates -}}
{{- if not $.Values.security.enabled }}none
{{- else }}{{ .source }}{{ with .issuerRef }} ({{ .kind | default "Issuer" }} {{ .name }}{{ with without (list .group) nil "cert-manager.io" }} of {{ first . }}{{ end }}){{ end }}
{{- end -}}
{{- end -}}
{{- end -}}
