{{- if .Values.hooks }}
{{- $hooks := dict "upgrade" "pre-upgrade" "rollback" "pre-rollback" }}
{{- if not .Values.repair }}
{{- $_ := set $hooks "configure" "post-install,post-upgrade,post-rollback" }}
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
    helm.sh/hook-output-log-policy: hook-failed
spec:
  {{- if eq $job "configure" }}
  activeDeadlineSeconds: 21600
  {{- else }}
  # Helm leaves a Job running when it times out, and members must not be removed long after that.
  activeDeadlineSeconds: 240
  backoffLimit: 0
  {{- end }}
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
              {{- if eq $job "configure" }}
              python /etc/kvstore/members.py wait {{ $.Values.replicas }}
              {{- /* A standby takes no writes, and has its source's quotas. */}}
              {{- range empty $.Values.restore.standby | ternary $.Values.quotas list }}
              fastkv quota set {{ toJson .size }}
              {{- if hasKey . "db" }} --db {{ .db }} --policy {{ .policy | default "noeviction" }}{{ end }}
              {{- if ($.Values.shards).group }} --shard {{ $.Release.Name }}{{ end }}
              {{- end }}
              {{- else }}
              # The ConfigMap still has the script of the installed chart.
              python - {{ empty $.Values.repair | ternary $job "shrink" }} {{ $.Values.replicas }} <<'EOF'
              {{- $.Files.Get "files/members.py" | trim | nindent 14 }}
              EOF
              {{- end }}
          env: {{- include "fastkv.clientEnv" $ | nindent 12 }}
          {{- include "fastkv.jobResources" $ | nindent 10 }}
          volumeMounts: {{- include "fastkv.mounts" $ | nindent 12 }}
      volumes: {{- include "fastkv.volumes" $ | nindent 8 }}
{{- end }}
{{- end }}
