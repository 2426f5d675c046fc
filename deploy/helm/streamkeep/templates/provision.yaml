{{- /*
Applies the topics, users and ACLs. It is not a hook: `--wait` and Argo CD run later hooks only when all pods are ready,
and the components, like an application that depends on this chart, are not ready without what this job creates.
*/ -}}
{{- define "streamkeep.pod.provision" -}}
{{- $sources := list -}}
{{- $plan := include "streamkeep.plan" . | fromJson -}}
{{- range append $plan.users $plan.registry_user | compact -}}
{{- $sources = append $sources (dict "secret" (dict "name" .secret "items" (list (dict "key" "password" "path" .secret)))) | uniq -}}
{{- end -}}
{{- $passwords := dict "name" "passwords" "projected" (dict "defaultMode" 0440 "sources" $sources) -}}
certificate: admin
serviceAccountName: {{ include "streamkeep.provisionAccount" . | quote }}
automountServiceAccountToken: true
{{ include "streamkeep.jobPod" (empty $sources | ternary (list . "provision") (list . "provision" $passwords)) }}
{{- end -}}

{{- /* Whoever can change the record decides what is pruned, so a job that prunes shares its account with no other pod. */ -}}
{{- define "streamkeep.provisionAccount" -}}
{{- $given := .Values.jobs.pod.serviceAccountName | default .Values.pods.serviceAccountName -}}
{{- if and $given (eq (toString .Values.prune) "false") }}{{ $given }}{{ else }}{{ include "streamkeep.name" . }}-provision{{ end -}}
{{- end -}}

{{- /* The hook compares new values with this plan, so it outlives the release, as the volumes do. */ -}}
{{- $kept := dict "annotations" (dict "helm.sh/resource-policy" "keep") "labels" (dict "streamkeep/cluster" (include "streamkeep.name" .)) -}}
{{- $program := include "streamkeep.jobProgram" (list . "provision" $kept) -}}
{{- $pod := include "streamkeep.pod" (list . "provision" .Values.jobs) -}}
{{- /* A Job cannot be changed or run again, so each revision has its own. */ -}}
{{- $suffix := print .Release.Revision $program $pod | sha256sum | trunc 8 -}}
{{- /* Under Argo CD the revision is always 1, and a changed secret changes no manifest. So each sync replaces the Job. */ -}}
{{- $again := dict "annotations" (dict "argocd.argoproj.io/sync-options" "Force=true,Replace=true") -}}
{{- $name := include "streamkeep.name" . -}}
{{- $metadata := include "streamkeep.metadata" (list . "provision" "provision") -}}
{{ $program }}
---
apiVersion: v1
kind: ServiceAccount
{{ $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ $metadata }}
rules:
- {apiGroups: [""], resources: [configmaps], verbs: [get], resourceNames: [{{ $name }}-provision]}
- {apiGroups: [""], resources: [configmaps], verbs: [get, update], resourceNames: [{{ $name }}-owned]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-provision}
subjects: [{kind: ServiceAccount, name: {{ include "streamkeep.provisionAccount" . | quote }}, namespace: {{ quote .Release.Namespace }}}]
---
apiVersion: batch/v1
kind: Job
{{ include "streamkeep.metadata" (list . "provision" (print "provision-" $suffix) $again) }}
spec:
  backoffLimit: 3
  template: {{- $pod | nindent 4 }}
