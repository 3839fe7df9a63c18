{{- if .Values.tls.certManager.enabled }}
{{- $name := .Release.Name }}
{{- if and (or (.Values.shards).group (.Values.site).name) (not .Values.tls.certManager.issuerRef) }}
{{- fail "shards and sites need a common CA: set tls.certManager.issuerRef" }}
{{- end }}
{{- if not .Values.tls.certManager.issuerRef -}}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-ca
spec:
  isCA: true
  commonName: {{ $name }} authority
  secretName: {{ $name }}-ca
  duration: 87600h
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {name: {{ $name }}-self-signed}
---
# Anyone who can request a certificate from this Issuer can impersonate a node.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-ca
spec:
  ca: {secretName: {{ $name }}-ca}
---
{{- end }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $hosts := list "localhost" $name $service (print $service ".svc") (print $service ".svc.cluster.local") }}
{{- range until 5 }}
{{- $pod := printf "%s-%d" $name . }}
{{- $hosts = append $hosts (printf "%s.%s-peers" $pod $name) }}
{{- $hosts = append $hosts (include "fastkv.advertisedHost" $ | replace "$(POD_NAME)" $pod) }}
{{- end }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-tls
spec:
  commonName: nodes
  secretName: {{ include "fastkv.tlsSecret" . }}
  uris: ["fastkv://{{ $name }}/*"]
  dnsNames: {{- concat $hosts .Values.tls.certManager.extraDnsNames | uniq | toYaml | nindent 4 }}
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef: {{- .Values.tls.certManager.issuerRef | default (dict "name" (print $name "-ca")) | toYaml | nindent 4 }}
{{- end }}
