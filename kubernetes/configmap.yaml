# Shared by all nodes. The pod's ordinal selects the node: kvstore-0 is node-1, and so on (see statefulset.yaml).
apiVersion: v1
kind: ConfigMap
metadata:
  name: kvstore
  labels: {app.kubernetes.io/name: kvstore}
data:
  cluster.yaml: |
    cluster:
      name: "kvstore"
      bootstrap_id: "node-1"
      data_dir: "/var/lib/fastkv"
      # The initial members. Host names have the form pod.headless-service, and resolve within the namespace.
      nodes:
        node-1: {raft: "kvstore-0.kvstore-peers:9001", http: "kvstore-0.kvstore-peers:8081"}
        node-2: {raft: "kvstore-1.kvstore-peers:9001", http: "kvstore-1.kvstore-peers:8081"}
        node-3: {raft: "kvstore-2.kvstore-peers:9001", http: "kvstore-2.kvstore-peers:8081"}
    server:
      host: "0.0.0.0"
    # From the Secrets kvstore-tls and kvstore-admin; see docs/deployment.md.
    tls:
      ca: "/etc/kvstore-tls/ca.crt"
      cert: "/etc/kvstore-tls/tls.crt"
      key: "/etc/kvstore-tls/tls.key"
    auth:
      enabled: true
      admin_file: "/etc/kvstore-admin/first-user"
    raft:
      # Longer than the default of 100 ms: pods share machines, and the kernel throttles pods with a CPU limit.
      election_timeout_ms: 1000
      heartbeat_timeout_ms: 100
    logging:
      format: "json"
