# /etc/fastkv/cluster.yaml, identical on all three machines. RAFT_NODE_ID in /etc/fastkv/environment selects the node.
# See docs/configuration.md for all settings.
cluster:
  name: "fastkv-main"             # unique, so that a node of another cluster cannot join by mistake
  bootstrap_id: "node-1"
  nodes:
    # The addresses that each node listens on and advertises to peers and clients. If you use host names, make sure that
    # each machine resolves its own name to this address: Debian maps it to 127.0.1.1 in /etc/hosts.
    node-1: {raft: "10.0.0.11:9001", http: "10.0.0.11:8081"}
    node-2: {raft: "10.0.0.12:9001", http: "10.0.0.12:8081"}
    node-3: {raft: "10.0.0.13:9001", http: "10.0.0.13:8081"}
server:                           # remove the ports that you do not need
  redis_port: 6379
  sentinel_port: 26379
  redis_cluster_port: 7000
  etcd_port: 2379
raft:
  # For one region. Across regions, set the heartbeat above the slowest typical round trip, and the election timeout to
  # ten times that.
  election_timeout_ms: 1000
  heartbeat_timeout_ms: 100
tls:
  # ca.crt is the same everywhere. The other two files are per machine, from `fastkv cert node`.
  ca: /etc/fastkv/ca.crt
  cert: /etc/fastkv/node.crt
  key: /etc/fastkv/node.key
auth:
  enabled: true                   # create the first user with `fastkv user init NAME`, as root on one of the machines
