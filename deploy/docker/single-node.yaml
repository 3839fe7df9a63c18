# The container's default configuration: one durable node, with TLS and authentication.
server:
  host: "::"        # all IPv4 and IPv6 addresses; 127.0.0.1 would be unreachable from outside the container
  redis_port: 6379
  sentinel_port: 26379
  redis_cluster_port: 7000
  etcd_port: 2379
# The image's `fastkv` wrapper generates these files at the first start.
tls:
  ca: /var/lib/fastkv/certs/ca.crt
  cert: /var/lib/fastkv/certs/nodes.crt
  key: /var/lib/fastkv/certs/nodes.key
auth:
  enabled: true
  admin_file: /dev/shm/first-user       # from FASTKV_PASSWORD; without it, `fastkv user init` creates the first user
