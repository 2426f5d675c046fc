{{- /*
Applies the topics, users and ACLs. It is not a hook: `--wait` and Argo CD run later hooks only when all pods are ready,
and the components, like an application that depends on this chart, are not ready without what this job creates.
*/ -}}
{{- define "streamkeep.pod.provision" -}}
{{- $sources := list -}}
{{- range (include "streamkeep.plan" . | fromJson).users -}}
{{- $sources = append $sources (dict "secret" (dict "name" .secret "items" (list (dict "key" "password" "path" .secret)))) | uniq -}}
{{- end -}}
{{- $passwords := dict "name" "passwords" "projected" (dict "defaultMode" 0440 "sources" $sources) -}}
certificate: admin
{{ include "streamkeep.jobPod" (empty $sources | ternary (list . "provision") (list . "provision" $passwords)) }}
{{- end -}}

{{- /* The hook compares new values with this plan, so it outlives the release, as the volumes do. */ -}}
{{- $kept := dict "annotations" (dict "helm.sh/resource-policy" "keep") "labels" (dict "streamkeep/cluster" (include "streamkeep.name" .)) -}}
{{- $program := include "streamkeep.jobProgram" (list . "provision" $kept) -}}
{{- $pod := include "streamkeep.pod" (list . "provision" .Values.jobs) -}}
{{- /* A Job cannot be changed or run again, so each revision has its own. */ -}}
{{- $suffix := print .Release.Revision $program $pod | sha256sum | trunc 8 -}}
{{- /* Under Argo CD the revision is always 1, and a changed secret changes no manifest. So each sync replaces the Job. */ -}}
{{- $again := dict "annotations" (dict "argocd.argoproj.io/sync-options" "Force=true,Replace=true") -}}
{{ $program }}
---
apiVersion: batch/v1
kind: Job
{{ include "streamkeep.metadata" (list . "provision" (print "provision-" $suffix) $again) }}
spec:
  backoffLimit: 3
  template: {{- $pod | nindent 4 }}
