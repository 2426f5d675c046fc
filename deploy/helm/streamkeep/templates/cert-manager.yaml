{{- if and .Values.security.enabled (eq .Values.certificates.source "certManager") }}
{{- $name := include "streamkeep.name" . }}
{{- if not .Values.certificates.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "streamkeep.metadata" (list . "certificates" "self-signed") }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "streamkeep.metadata" (list . "certificates" "ca") }}
spec:
  isCA: true
  commonName: {{ $name }} CA
  secretName: {{ $name }}-ca
  duration: 87600h
  privateKey: {algorithm: ECDSA, rotationPolicy: Never}
  issuerRef: {name: {{ $name }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "streamkeep.metadata" (list . "certificates" "ca") }}
spec:
  ca: {secretName: {{ $name }}-ca}
{{- end }}
{{- range (include "streamkeep.certificates" . | fromJson).certificates }}
{{- $names := dict }}
{{- range .names }}
{{- $kind := regexMatch "^[0-9.]+$" . | ternary "ipAddresses" "dnsNames" }}
{{- $_ := set $names $kind (append (get $names $kind | default list) .) }}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "streamkeep.metadata" (list $ "certificates" .role) }}
spec:
  commonName: {{ .role }}
  secretName: {{ .secret }}
  usages: [digital signature, {{ if .names }}server auth, {{ end }}client auth]
  privateKey: {algorithm: ECDSA}
  issuerRef: {{ $.Values.certificates.issuerRef | default (dict "name" (print $name "-ca")) | toJson }}
  {{- with $names }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end }}
{{- end }}
