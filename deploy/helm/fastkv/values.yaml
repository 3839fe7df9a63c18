# docs/kubernetes.md explains these values. NAME is the release's name, which is also the cluster's.

replicas: 3                   # 3 or 5

image:
  repository: fastkv
  tag: ""                     # default: the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Beside HTTP on 8081 and the binary protocol on 9001. 0 closes a port.
ports:
  redis: 6379
  sentinel: 26379
  redisCluster: 7000
  etcd: 2379

# The host to which all APIs send clients. It must contain $(POD_NAME).
advertisedHost: ""            # default: $(POD_NAME).NAME-peers.NAMESPACE.svc
redisClusterHost: ""          # one host for all nodes in the cluster protocol instead, such as NAME.NAMESPACE.svc

service:                      # leads to any ready node
  type: ClusterIP
  externalTrafficPolicy: Local  # unless ClusterIP. It keeps the clients' addresses, which the NetworkPolicy checks
  annotations: {}
  ipFamilyPolicy: ""          # for all of the chart's Services, such as PreferDualStack
  ipFamilies: []              # default: the primary family of the Kubernetes cluster
podServices:                  # one Service for each pod, for clients outside Kubernetes
  enabled: false
  type: LoadBalancer
  externalTrafficPolicy: Local
  annotations: {}             # $(POD_NAME) is replaced

tls:
  secretName: ""              # has ca.crt, tls.crt and tls.key. Default: NAME-tls
  certManager:
    enabled: false
    issuerRef: {}             # default: a new CA for this cluster
    extraDnsNames: []

auth:
  secretName: ""              # its key `password` is the password of the user admin. Default: NAME-admin

resources:
  requests: {cpu: "1", memory: 1Gi}
  # A node sizes its buffers from the memory limit. Set no CPU limit: a throttled node appears to be down.
  limits: {memory: 2Gi}

persistence:
  size: 10Gi
  storageClass: ""

# Set after each install and upgrade: [{size: 3Gi}, {db: 1, size: 1Gi, policy: allkeys-lru}]. Size 0 removes a quota.
quotas: []

# Any settings of docs/configuration.md.
config:
  # Longer than the default of 100 ms, because pods share their machines.
  raft: {election_timeout_ms: 1000, heartbeat_timeout_ms: 100}
  limits: {leader_wait_ms: 4000}      # lets a request outlast an election
  logging: {format: json}
extraEnv: []

spread:                       # required or preferred
  hosts: required
  zones: preferred            # `required` needs three zones; with fewer, pods stay Pending
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
# Overrides fields of each pod's securityContext; null removes one. Except on OpenShift, the user and groups are 10001.
podSecurityContext: {}
terminationGracePeriodSeconds: 3600       # how long a deleted pod keeps voting while another voter is down

networkPolicy:
  enabled: true               # admits the pods of this namespace that have the label NAME-client: "true"
  extraFrom: []               # more NetworkPolicyPeers, such as Prometheus' namespace, or addresses outside Kubernetes

monitoring:
  labels: {}                  # by which Prometheus selects the ServiceMonitor and the rules
  serviceMonitor:
    enabled: false
    interval: 15s
    secretName: ""            # its key `token` is a token with the right `status`. Default: NAME-metrics
  rules:
    enabled: false
  dashboard:
    enabled: false
    labels: {grafana_dashboard: "1"}

s3:                           # for backups and restores
  endpoint: ""                # default: Amazon S3
  region: us-east-1
  secretName: ""              # has AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Default: NAME-s3
  rcloneImage: rclone/rclone:1.73.3
backup:
  to: ""                      # BUCKET/PREFIX; enables the CronJob. Give all shards the same `backup` values
  schedule: "15 3 * * *"
  keep: 14
  deadlineSeconds: 21600
restore:
  from: ""                    # BUCKET/PREFIX/FILE; only empty volumes are restored
  keepName: false             # allows the backup's own cluster name
  standby: false              # restores the standby of a split

shards:                       # see docs/scale-out.md
  group: ""                   # a name for all releases that are shards. It replaces NAME in NAME-admin

site:                         # see docs/sites.md
  advertise: false            # the nodes reach each other at advertisedHost, as those of another site must
  name: ""                    # makes this release a further site of the cluster NAME, and implies `advertise`
  join: ""                    # with `name`: HOST:9001,... of the nodes in another site

hooks: true                   # Jobs that refuse an upgrade while a voter is down, remove members, and set the quotas
repair: false                 # allows such an upgrade; only the pods that you delete get the new values
nameOverride: ""              # the label app.kubernetes.io/name
