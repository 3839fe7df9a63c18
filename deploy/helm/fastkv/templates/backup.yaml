{{- if .Values.backup.to -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
  labels: {{- include "fastkv.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A stalled Job would prevent all later backups.
      activeDeadlineSeconds: {{ int .Values.backup.deadlineSeconds }}
      template:
        metadata:
          labels:
            {{ .Release.Name }}-client: "true"
            {{- with (.Values.shards).group }}
            {{- if ne . $.Release.Name }}
            {{ . }}-client: "true"
            {{- end }}
            {{- end }}
        spec:
          {{- include "fastkv.pod" . | nindent 10 }}
          restartPolicy: Never
          initContainers: {{- include "fastkv.copyRclone" . | nindent 12 }}
          containers:
            - name: backup
              {{- include "fastkv.container" . | nindent 14 }}
              args: [exec bash /etc/kvstore/backup.sh]
              env:
                - {name: BACKUP_TO, value: {{ .Values.backup.to | quote }}}
                - {name: BACKUP_KEEP, value: {{ int .Values.backup.keep | quote }}}
                - name: JOB_NAME
                  valueFrom: {fieldRef: {fieldPath: "metadata.labels['job-name']"}}
                {{- include "fastkv.s3Env" . | nindent 16 }}
                {{- include "fastkv.clientEnv" . | nindent 16 }}
              {{- include "fastkv.jobResources" . | nindent 14 }}
              volumeMounts:
                {{- include "fastkv.mounts" . | nindent 16 }}
                - {name: tools, mountPath: /tools}
          volumes:
            {{- include "fastkv.volumes" . | nindent 12 }}
            - name: tools
              emptyDir: {}
{{- end }}
