{{- if .Values.networkPolicy.enabled -}}
# Takes effect only if the network plugin enforces policies. Clients must still authenticate.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "fastkv.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "fastkv.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "fastkv.selector" . | nindent 14 }}
        - podSelector:
            matchLabels:
              {{ .Release.Name }}-client: "true"
        {{- with (.Values.shards).group }}
        - podSelector:
            matchLabels:
              {{ . }}-client: "true"
        {{- end }}
        {{- range .Values.networkPolicy.extraFrom }}
        - {{ toJson . }}
        {{- end }}
      ports:
        {{- range $name, $port := include "fastkv.ports" . | fromYaml }}
        - {port: {{ $name }}}
        {{- end }}
{{- end }}
