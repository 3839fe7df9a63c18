{{- $monitoring := .Values.monitoring }}
{{- $labels := include "fastkv.labels" . | fromYaml }}
{{- $job := printf "fastkv/%s/%s" .Release.Namespace .Release.Name }}
{{- if $monitoring.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{- merge dict $labels $monitoring.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "fastkv.selector" . | nindent 6 }}
      app.kubernetes.io/component: peers
  endpoints:
    - port: http
      scheme: https
      interval: {{ $monitoring.serviceMonitor.interval }}
      tlsConfig:
        serverName: {{ .Release.Name }}
        ca:
          secret: {name: {{ include "fastkv.tlsSecret" . }}, key: ca.crt}
      authorization:
        credentials:
          name: {{ $monitoring.serviceMonitor.secretName | default (print .Release.Name "-metrics") }}
          key: token
      # The rules need one job for each cluster, and an instance that outlasts a pod's address.
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
---
# Service discovery drops a pod that is gone or cannot be scheduled, so `up` never becomes 0 for it.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}-pods
  labels: {{- merge dict $labels $monitoring.labels | toYaml | nindent 4 }}
spec:
  groups:
    - name: {{ $job }}
      rules:
        {{- range until (int .Values.replicas) }}
        - record: fastkv:up
          expr: 0 * absent(up{job="{{ $job }}", instance="{{ $.Release.Name }}-{{ . }}"})
        {{- end }}
{{- end }}
{{- if $monitoring.rules.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  labels: {{- merge dict $labels $monitoring.labels | toYaml | nindent 4 }}
spec: {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
{{- if $monitoring.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-dashboard
  labels: {{- merge dict $labels $monitoring.dashboard.labels | toYaml | nindent 4 }}
data:
  fastkv.json: | {{- .Files.Get "files/dashboard.json" | nindent 4 }}
{{- end }}
