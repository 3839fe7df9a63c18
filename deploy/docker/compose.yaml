# Configuration for the three nodes of docker-compose.yml, installed in the image as /etc/fastkv/compose.yaml. The host
# names are the service names, which resolve on the shared network.
cluster:
  name: "fastkv-compose"
  bootstrap_id: "node-1"
  nodes:
    node-1: {raft: "kvstore-node-1:9001", http: "kvstore-node-1:8081"}
    node-2: {raft: "kvstore-node-2:9002", http: "kvstore-node-2:8082"}
    node-3: {raft: "kvstore-node-3:9003", http: "kvstore-node-3:8083"}
server:
  host: "::"        # all IPv4 and IPv6 addresses; 127.0.0.1 would be unreachable from outside the container
  redis_port: 6379
  sentinel_port: 26379
  redis_cluster_port: 7000
  etcd_port: 2379
# These files are in a shared volume. The image's `fastkv` wrapper generates them when the first node starts.
tls:
  ca: /var/lib/fastkv/certs/ca.crt
  cert: /var/lib/fastkv/certs/nodes.crt
  key: /var/lib/fastkv/certs/nodes.key
auth:
  enabled: true
  admin_file: /dev/shm/first-user       # from KVSTORE_PASSWORD; without it, `fastkv user init` creates the first user
raft:
  # Longer than the default of 100 ms, because containers share their machine with other workloads.
  election_timeout_ms: 500
  heartbeat_timeout_ms: 50
