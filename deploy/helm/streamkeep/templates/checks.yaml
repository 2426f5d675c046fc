{{- /* Refuses combinations of values that the schema cannot describe well. */ -}}
{{- $values := .Values -}}

{{- if and (hasKey $values "enabled") (not $values.enabled) -}}
{{- fail "enabled: false takes effect only as the `condition` of a dependency in Chart.yaml" -}}
{{- end -}}

{{- /* A values file gives every number as a float: 1.10 as 1.1, the version 2.0 as 2, and a long one rounded. */ -}}
{{- if and (kindIs "float64" $values.image.tag) (not (regexMatch "^[0-9]{3,15}$" (toJson $values.image.tag))) -}}
{{- fail (printf "image.tag was read as the number %v, which may not be what you wrote: quote it, or use --set-string" $values.image.tag) -}}
{{- end -}}

{{- range $role := list "coordinator" "broker" -}}
{{- $own := include "streamkeep.selector" (list $ $role) | fromYaml -}}
{{- range $label, $_ := (get $values (print $role "s")).storage.labels }}{{ if hasKey $own $label -}}
{{- fail (printf "%ss.storage.labels cannot replace the chart's label %s" $role $label) -}}
{{- end }}{{ end -}}
{{- end -}}

{{- with $values.outside }}{{ if .enabled -}}
{{- if not .host }}{{ fail "outside.enabled needs outside.host, such as {role}-{id}.shop.example.com" }}{{ end -}}
{{- if not (or .kafka .streamkeep) }}{{ fail "outside.enabled needs outside.kafka or outside.streamkeep" }}{{ end -}}
{{- if and .loadBalancer (ne .type "LoadBalancer") }}{{ fail "outside.loadBalancer needs outside.type LoadBalancer" }}{{ end -}}
{{- $hosts := list -}}
{{- range (include "streamkeep.servers" $ | fromJson).servers }}{{ if .outside }}{{ $hosts = append $hosts .host }}{{ end }}{{ end -}}
{{- if and (eq .type "LoadBalancer") (ne (len $hosts) (len (uniq $hosts))) -}}
{{- fail "each server has its own load balancer, so outside.host must contain {pod}, or {role} and {id}" -}}
{{- end -}}
{{- end }}{{ end -}}

{{- if not $values.security.enabled -}}
{{- range $name, $isSet := dict
  "users" $values.users
  "acls" $values.acls
  "certificates.source" (ne $values.certificates.source "chart")
  "console.enabled" $values.console.enabled
  "outside.tlsSecret" $values.outside.tlsSecret
  "security.oidc.issuer" $values.security.oidc.issuer -}}
{{- if $isSet }}{{ fail (printf "%s needs security.enabled" $name) }}{{ end -}}
{{- end -}}
{{- range $values.quotas }}{{ if not (has (.principal | default "User:*") (list "User:*" "User:ANONYMOUS")) -}}
{{- fail (printf "a quota for %s needs security.enabled, because every client is User:ANONYMOUS without it" .principal) -}}
{{- end }}{{ end -}}
{{- end -}}
{{- with $values.security.oidc }}{{ if and .serviceAccounts (not .issuer) -}}
{{- fail "security.oidc.serviceAccounts needs security.oidc.issuer" -}}
{{- end }}{{ end -}}
{{- with $values.certificates -}}
{{- if and .issuerRef (ne .source "certManager") }}{{ fail "certificates.issuerRef needs certificates.source certManager" }}{{ end -}}
{{- if and .extraNames (eq .source "existing") }}{{ fail "certificates.extraNames cannot add names to existing certificates" }}{{ end -}}
{{- if and .secrets (ne .source "existing") }}{{ fail "certificates.secrets needs certificates.source existing" }}{{ end -}}
{{- end -}}

{{- range list "brokers" "backup" }}{{ if (get $values .).pod.serviceAccountName -}}
{{- fail (printf "%s.pod.serviceAccountName cannot replace the chart's account: use brokers.serviceAccountAnnotations" .) -}}
{{- end }}{{ end -}}

{{- if and $values.console.enabled (not $values.console.url) }}{{ fail "console.enabled needs console.url" }}{{ end -}}
{{- if and $values.tier.enabled (not $values.tier.url) }}{{ fail "tier.enabled needs tier.url" }}{{ end -}}
{{- if and $values.backup.enabled (not $values.tier.enabled) }}{{ fail "backup.enabled needs tier.enabled" }}{{ end -}}
{{- with $values.mirror }}{{ if and .enabled (not (and .link.name .link.topics .link.source)) -}}
{{- fail "mirror.enabled needs mirror.link with a name, topics and a source" -}}
{{- end }}{{ end -}}

{{- range $kind := list "topics" "users" -}}
{{- $names := list -}}
{{- range get $values $kind -}}
{{- if has .name $names }}{{ fail (printf "%s lists %q twice" $kind .name) }}{{ end -}}
{{- $names = append $names .name -}}
{{- end -}}
{{- end -}}
{{- $limited := list -}}
{{- range $values.quotas -}}
{{- $client := pick . "principal" "clientId" | toJson -}}
{{- if has $client $limited }}{{ fail (printf "quotas lists %s twice" $client) }}{{ end -}}
{{- $limited = append $limited $client -}}
{{- end -}}
{{- range $values.topics -}}
{{- if gt (int .replicationFactor) (int $values.brokers.count) -}}
{{- fail (printf "topic %q has replicationFactor %v, but brokers.count is %v" .name .replicationFactor $values.brokers.count) -}}
{{- end -}}
{{- end -}}
{{- /* A password and a certificate with the same name are one principal. */ -}}
{{- $taken := has "User:admin" $values.security.superUsers | ternary list (list "admin") -}}
{{- range (include "streamkeep.componentAcls" . | fromYaml).acls }}{{ $taken = append $taken (trimPrefix "User:" .principal) }}{{ end -}}
{{- range $values.users -}}
{{- if has .name $taken -}}
{{- fail (printf "user %q would get all rights of the chart's own User:%s: choose another name" .name .name) -}}
{{- end -}}
{{- if not (or .passwordSecret (regexMatch "^[a-z0-9]+([.-][a-z0-9]+)*$" .name)) -}}
{{- fail (printf "user %q needs a passwordSecret, because its name cannot be part of a secret's name" .name) -}}
{{- end -}}
{{- end -}}
