# Gives each pod a DNS name before it is ready, because the nodes must find each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-peers
  labels:
    {{- include "fastkv.labels" . | nindent 4 }}
    app.kubernetes.io/component: peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "fastkv.selector" . | nindent 4 }}
  {{- include "fastkv.serviceSpec" . | nindent 2 }}
---
# Routes clients to any ready node.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "fastkv.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "fastkv.serviceType" .Values.service | nindent 2 }}
  selector: {{- include "fastkv.selector" . | nindent 4 }}
  {{- include "fastkv.serviceSpec" . | nindent 2 }}
{{- if .Values.podServices.enabled }}
{{- range until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" $.Release.Name . }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}
  labels: {{- include "fastkv.labels" $ | nindent 4 }}
  annotations: {{ toJson $.Values.podServices.annotations | replace "$(POD_NAME)" $pod }}
spec:
  {{- include "fastkv.serviceType" $.Values.podServices | nindent 2 }}
  {{- if or ($.Values.site).advertise ($.Values.site).name }}
  # Peers must reach a pod that is starting or terminating, so its load balancer's health check must pass too.
  publishNotReadyAddresses: true
  {{- end }}
  selector: {statefulset.kubernetes.io/pod-name: {{ $pod }}}
  {{- include "fastkv.serviceSpec" $ | nindent 2 }}
{{- end }}
{{- end }}
