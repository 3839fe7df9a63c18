apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "fastkv.labels" . | nindent 4 }}
data:
  # The first three nodes bootstrap the cluster, and the others join it. Scaling therefore restarts no node.
  cluster.yaml: | {{- include "fastkv.config" (list . 3) | nindent 4 }}
  join.yaml: | {{- include "fastkv.config" (list . 5) | nindent 4 }}
  members.py: | {{- .Files.Get "files/members.py" | trim | nindent 4 }}
  {{- if .Values.backup.to }}
  backup.sh: | {{- .Files.Get "files/backup.sh" | trim | nindent 4 }}
  {{- end }}
