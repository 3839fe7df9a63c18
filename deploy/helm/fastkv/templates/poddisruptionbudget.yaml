# Preserves the majority: a drain evicts one node at a time, and waits until it is ready again.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "fastkv.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # Without a leader no pod is ready, and the default policy would then block every drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "fastkv.selector" . | nindent 6 }}
