# Three nodes on one machine, as started by scripts/start-cluster.sh. See docs/configuration.md for all settings.
cluster:
  name: "distributed-kv-cluster"
  bootstrap_id: "node-1"
  data_dir: "./data/cluster"
  nodes:                          # binary protocol ports; each HTTP port is 920 lower: 8081, 8082, 8083
    node-1: "localhost:9001"
    node-2: "localhost:9002"
    node-3: "localhost:9003"
raft:
  election_timeout_ms: 100
  heartbeat_timeout_ms: 25
logging:
  level: "info"
