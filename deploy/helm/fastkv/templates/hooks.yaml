{{- if .Values.hooks }}
{{- $hooks := dict "configure" "post-install,post-upgrade,post-rollback" }}
{{- if eq (int .Values.replicas) 3 }}
{{- $_ := set $hooks "shrink" "pre-upgrade,pre-rollback" }}
{{- end }}
{{- range $job, $events := $hooks }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $.Release.Name }}-{{ $job }}
  labels: {{- include "fastkv.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # Helm leaves a Job running when it times out, and members must not be removed long after that.
  activeDeadlineSeconds: {{ eq $job "shrink" | ternary 240 21600 }}
  template:
    metadata:
      labels:
        {{ $.Release.Name }}-client: "true"
    spec:
      {{- include "fastkv.pod" $ | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: {{ $job }}
          {{- include "fastkv.container" $ | nindent 10 }}
          args:
            - |
              {{- if eq $job "shrink" }}
              python /etc/kvstore/members.py shrink
              {{- else }}
              python /etc/kvstore/members.py wait {{ $.Values.replicas }}
              {{- range $.Values.quotas }}
              fastkv quota set {{ toJson .size }}
              {{- if hasKey . "db" }} --db {{ .db }} --policy {{ .policy | default "noeviction" }}{{ end }}
              {{- end }}
              {{- end }}
          env: {{- include "fastkv.clientEnv" $ | nindent 12 }}
          {{- include "fastkv.jobResources" $ | nindent 10 }}
          volumeMounts: {{- include "fastkv.mounts" $ | nindent 12 }}
      volumes: {{- include "fastkv.volumes" $ | nindent 8 }}
{{- end }}
{{- end }}
