{{- $host := include "fastkv.advertisedHost" . -}}
{{- $site := (.Values.site).name -}}
{{- $prefix := $site | default "node" -}}
{{- if and $site .Values.restore.from }}
{{- fail "a further site copies the cluster's data: remove restore.from" }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "fastkv.labels" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}-peers
  replicas: {{ .Values.replicas }}
  # Start all pods together, because none is ready without a majority. Updates still proceed one pod at a time, but
  # ignore the pods with lower ordinals, so preStop waits for those.
  podManagementPolicy: Parallel
  {{- if .Values.repair }}
  updateStrategy: {type: OnDelete}
  {{- else }}
  # Without a partition, a broken pod that is deleted during an update would return with its old template.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  {{- end }}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{- include "fastkv.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "fastkv.selector" . | nindent 8 }}
        {{- with (.Values.shards).group }}
        {{ . }}-client: "true"
        {{- end }}
      annotations:
        checksum/config: {{ include "fastkv.config" (list . 3) | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "fastkv.pod" . | nindent 6 }}
      # How long preStop may wait for a voter that is down.
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds | default 3600 | int }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.spread.hosts "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "fastkv.selector" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "fastkv.selector" . | nindent 20 }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          {{- if eq .Values.spread.zones "required" }}
          # With fewer zones, one of them would hold the majority.
          minDomains: 3
          {{- end }}
          whenUnsatisfiable: {{ eq .Values.spread.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{- include "fastkv.selector" . | nindent 14 }}
      initContainers:
        {{- if .Values.restore.from }}
        {{- include "fastkv.copyRclone" . | nindent 8 }}
        {{- end }}
        # An init container does not run again when a removed node exits, so that node cannot add itself back.
        - name: prepare
          {{- include "fastkv.container" . | nindent 10 }}
          args:
            - |
              ((node = ${POD_NAME##*-} + 1))
              if ((node > {{ empty $site | ternary 3 0 }})); then
                  python /etc/kvstore/members.py join "${POD_NAME##*-}"
              {{- if .Values.restore.from }}
              elif [[ ! -e /var/lib/fastkv/node-$node ]]; then
                  set -o pipefail
                  echo "restoring $RESTORE_FROM"
                  /tools/rclone cat "s3:$RESTORE_FROM" | fastkv snapshot restore - \
                      --config /etc/kvstore/cluster.yaml --node-id "node-$node"
                      {{- if .Values.restore.keepName }} --keep-name{{ end }}
                      {{- if .Values.restore.standby }} --standby{{ end }}
              else
                  echo "not restoring $RESTORE_FROM: this volume has data"
              {{- end }}
              fi
          env:
            {{- if .Values.restore.from }}
            - {name: RESTORE_FROM, value: {{ .Values.restore.from | quote }}}
            {{- include "fastkv.s3Env" . | nindent 12 }}
            {{- end }}
            {{- include "fastkv.clientEnv" . | nindent 12 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/fastkv}
            {{- include "fastkv.mounts" . | nindent 12 }}
            {{- if .Values.restore.from }}
            - {name: tools, mountPath: /tools}
            {{- end }}
      containers:
        - name: fastkv
          {{- include "fastkv.container" . | nindent 10 }}
          # Ordinals count from 0, and nodes from 1.
          args:
            - |
              (umask 077 && { printf admin: && cat "$FASTKV_PASSWORD_FILE"; } > /dev/shm/first-user)
              ((node = ${POD_NAME##*-} + 1))
              {{- if $site }}
              exec fastkv serve --config /etc/kvstore/join.yaml --node-id "{{ $site }}-$node" --join
              {{- else }}
              ((node <= 3)) || exec fastkv serve --config /etc/kvstore/join.yaml --node-id "node-$node" --join
              exec fastkv serve --config /etc/kvstore/cluster.yaml --node-id "node-$node"
              {{- end }}
          env:
            {{- include "fastkv.env" . | nindent 12 }}
            - {name: FASTKV_ENDPOINTS, value: "localhost:9001"}
            - {name: KV_ADVERTISE_HOST, value: "{{ $host }}"}
            - {name: KV_REDIS_ADVERTISE_ADDRESS, value: "{{ $host }}:{{ .Values.ports.redis | default 9001 }}"}
            {{- if and .Values.ports.redisCluster .Values.redisClusterHost }}
            - {name: KV_REDIS_CLUSTER_ADVERTISE_ADDRESS, value: "{{ .Values.redisClusterHost }}:{{ .Values.ports.redisCluster }}"}
            {{- end }}
          ports:
            {{- range $name, $port := include "fastkv.ports" . | fromYaml }}
            - {name: {{ $name }}, containerPort: {{ $port }}}
            {{- end }}
          # Allow ten minutes for reading a long log before the liveness probe starts.
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
            terminationGracePeriodSeconds: 60
          # Checks the process, not whether it has a leader, which a restart would not fix.
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 60
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop:
              exec:
                # Keep voting while another voter is down, and report that in the container's log. Transfer leadership
                # while the node still accepts requests, and continue even if that fails (no majority). Then wait five
                # seconds for the Services to stop routing requests here.
                command:
                  - /bin/bash
                  - -c
                  - |
                    ((node = ${POD_NAME##*-} + 1))
                    python /etc/kvstore/members.py stop "${POD_NAME##*-}" 2>&1 | tee /proc/1/fd/2
                    fastkv leader transfer --from "{{ $prefix }}-$node" --timeout 10
                    sleep 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/fastkv}
            {{- include "fastkv.mounts" . | nindent 12 }}
      volumes:
        {{- include "fastkv.volumes" . | nindent 8 }}
        {{- if .Values.restore.from }}
        - name: tools
          emptyDir: {}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {{- include "fastkv.selector" . | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.persistence.size | trimSuffix "B" }}}
