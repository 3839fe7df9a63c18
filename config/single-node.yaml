# A single durable node. These are the defaults of `fastkv serve`; copy this file as a starting point.
cluster:
  name: "fastkv"
  data_dir: "./data"              # the node stores its data in ./data/node-1
  nodes:
    node-1: {raft: "127.0.0.1:9001", http: "127.0.0.1:8081"}
raft:
  election_timeout_ms: 100
  heartbeat_timeout_ms: 25
logging:
  level: "info"
  format: "console"
