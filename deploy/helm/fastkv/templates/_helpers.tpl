{{- define "fastkv.selector" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "fastkv.labels" -}}
{{ include "fastkv.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "fastkv.tlsSecret" -}}
{{ .Values.tls.secretName | default (print .Release.Name "-tls") }}
{{- end }}

{{- define "fastkv.adminSecret" -}}
{{ .Values.auth.secretName | default (print ((.Values.shards).group | default .Release.Name) "-admin") }}
{{- end }}

{{- define "fastkv.advertisedHost" -}}
{{ .Values.advertisedHost | default (printf "$(POD_NAME).%s-peers.%s.svc" .Release.Name .Release.Namespace) }}
{{- end }}

{{/* The host at which the other nodes reach a pod. */}}
{{- define "fastkv.peerHost" -}}
{{- if or (.Values.site).advertise (.Values.site).name }}
{{- required "sites need advertisedHost, which the other site can reach" .Values.advertisedHost }}
{{- else }}
{{- printf "$(POD_NAME).%s-peers" .Release.Name }}
{{- end }}
{{- end }}

{{/* The open ports, by name. */}}
{{- define "fastkv.ports" -}}
raft: 9001
http: 8081
{{- range $name, $port := .Values.ports }}
{{- if $port }}
{{ kebabcase $name }}: {{ $port }}
{{- end }}
{{- end }}
{{- end }}

{{- define "fastkv.serviceSpec" -}}
{{- range $key, $value := pick .Values.service "ipFamilyPolicy" "ipFamilies" }}
{{- if $value -}}
{{ $key }}: {{ toJson $value }}
{{ end }}
{{- end -}}
ports:
  {{- range $name, $port := include "fastkv.ports" . | fromYaml }}
  - {name: {{ $name }}, port: {{ $port }}, targetPort: {{ $name }}}
  {{- end }}
{{- end }}

{{/* With the policy Cluster, kube-proxy replaces the source address, which the NetworkPolicy then does not admit. */}}
{{- define "fastkv.serviceType" -}}
type: {{ .type }}
{{- if ne .type "ClusterIP" }}
externalTrafficPolicy: {{ .externalTrafficPolicy | default "Local" }}
{{- end }}
{{- end }}

{{/* A node's configuration. The arguments are the root context and the number of nodes to list. */}}
{{- define "fastkv.config" -}}
{{- $root := first . }}
{{- $name := $root.Release.Name }}
{{- $ports := $root.Values.ports }}
{{- $prefix := ($root.Values.site).name | default "node" }}
{{- $nodes := dict }}
{{- range until (last .) }}
{{- $host := include "fastkv.peerHost" $root | replace "$(POD_NAME)" (printf "%s-%d" $name .) }}
{{- $node := dict "raft" (print $host ":9001") "http" (print $host ":8081") }}
{{- with ($root.Values.site).name }}
{{- $_ := set $node "site" . }}
{{- end }}
{{- $_ := set $nodes (printf "%s-%d" $prefix (add1 .)) $node }}
{{- end }}
{{- $config := dict
  "cluster" (dict "name" $name "bootstrap_id" (print $prefix "-1") "data_dir" "/var/lib/fastkv" "nodes" $nodes)
  "server" (dict "host" "::" "redis_port" $ports.redis "sentinel_port" $ports.sentinel
    "redis_cluster_port" $ports.redisCluster "etcd_port" $ports.etcd)
  "tls" (dict "ca" "/etc/kvstore-tls/ca.crt" "cert" "/etc/kvstore-tls/tls.crt" "key" "/etc/kvstore-tls/tls.key")
  "auth" (dict "enabled" true "admin_file" "/dev/shm/first-user")
}}
{{- if ($root.Values.shards).group }}
{{- $_ := set $config "shards" (dict "user" "admin" "password_file" "/etc/kvstore-admin/password") }}
{{- end }}
{{- mergeOverwrite $config (deepCopy $root.Values.config) | toYaml }}
{{- end }}

{{- define "fastkv.pod" -}}
automountServiceAccountToken: false
# A Service named kv-http would otherwise set KV_HTTP_PORT.
enableServiceLinks: false
{{- $context := dict
  "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault")
}}
{{- /* OpenShift assigns IDs from the namespace's range, and rejects others. */}}
{{- if not (.Capabilities.APIVersions.Has "security.openshift.io/v1") }}
{{- $context = merge $context (dict "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001) }}
{{- end }}
{{- range $key, $value := .Values.podSecurityContext }}
{{- if kindIs "invalid" $value }}
{{- $_ := unset $context $key }}
{{- else }}
{{- $_ := set $context $key $value }}
{{- end }}
{{- end }}
securityContext: {{- toYaml $context | nindent 2 }}
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "fastkv.securityContext" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "fastkv.container" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{ include "fastkv.securityContext" . }}
command: ["/bin/bash", "-ec"]
{{- end }}

{{/* Lets the fastkv command in a container connect as admin. */}}
{{- define "fastkv.env" -}}
- name: POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- {name: FASTKV_CA, value: /etc/kvstore-tls/ca.crt}
- {name: FASTKV_USER, value: admin}
- {name: FASTKV_PASSWORD_FILE, value: /etc/kvstore-admin/password}
{{- with (.Values.site).name }}
- {name: SITE, value: {{ . }}}
{{- end }}
{{- range .Values.extraEnv }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* The same for a container without a node. Every majority includes one of the first three nodes. */}}
{{- define "fastkv.clientEnv" -}}
{{- $name := .Release.Name -}}
{{ include "fastkv.env" . }}
- {name: RELEASE_NAME, value: {{ $name | quote }}}
{{- if or (.Values.site).advertise (.Values.site).name }}
- {name: PEER_HOST, value: {{ include "fastkv.peerHost" . | replace "$(POD_NAME)" "{pod}" | quote }}}
{{- end }}
- name: FASTKV_ENDPOINTS
  value: {{ range until 3 }}{{ if . }},{{ end }}{{ $name }}-{{ . }}.{{ $name }}-peers:9001{{ end }}
{{- if (.Values.site).name }},{{ required "site.name needs site.join" .Values.site.join }}{{ end }}
{{- end }}

{{- define "fastkv.mounts" -}}
- {name: config, mountPath: /etc/kvstore, readOnly: true}
- {name: tls, mountPath: /etc/kvstore-tls, readOnly: true}
- {name: admin, mountPath: /etc/kvstore-admin, readOnly: true}
- {name: tmp, mountPath: /tmp}
{{- end }}

{{- define "fastkv.volumes" -}}
- name: config
  configMap: {name: {{ .Release.Name }}}
- name: tls
  secret: {secretName: {{ include "fastkv.tlsSecret" . }}, defaultMode: 0440}
- name: admin
  secret: {secretName: {{ include "fastkv.adminSecret" . }}, defaultMode: 0440}
- name: tmp
  emptyDir: {}
{{- end }}

{{- define "fastkv.jobResources" -}}
resources:
  requests: {cpu: 100m, memory: 128Mi}
  limits: {memory: 1Gi}
{{- end }}

{{/* An init container that provides rclone and the public CAs, which fastkv's image lacks. */}}
{{- define "fastkv.copyRclone" -}}
- name: rclone
  image: {{ .Values.s3.rcloneImage }}
  command: [cp, /usr/local/bin/rclone, /etc/ssl/certs/ca-certificates.crt, /tools/]
  {{- include "fastkv.securityContext" . | nindent 2 }}
  {{- include "fastkv.jobResources" . | nindent 2 }}
  volumeMounts:
    - {name: tools, mountPath: /tools}
{{- end }}

{{/* Defines rclone's remote `s3`. */}}
{{- define "fastkv.s3Env" -}}
- {name: SSL_CERT_FILE, value: /tools/ca-certificates.crt}
- {name: RCLONE_CONFIG, value: /dev/null}
- {name: RCLONE_CONFIG_S3_TYPE, value: s3}
- {name: RCLONE_S3_PROVIDER, value: {{ empty .Values.s3.endpoint | ternary "AWS" "Other" }}}
- {name: RCLONE_S3_ENDPOINT, value: {{ .Values.s3.endpoint | quote }}}
- {name: RCLONE_S3_REGION, value: {{ .Values.s3.region | quote }}}
- {name: RCLONE_S3_NO_CHECK_BUCKET, value: "true"}
{{- range list "ACCESS_KEY_ID" "SECRET_ACCESS_KEY" }}
- name: RCLONE_S3_{{ . }}
  valueFrom:
    secretKeyRef: {name: {{ $.Values.s3.secretName | default (print $.Release.Name "-s3") }}, key: AWS_{{ . }}}
{{- end }}
{{- end }}
