# Gives each pod a DNS name, even before it is ready: nodes find each other by these names, and become ready only after
# that.
apiVersion: v1
kind: Service
metadata:
  name: kvstore-peers
  labels: {app.kubernetes.io/name: kvstore}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: kvstore}
  ports:
    - {name: raft, port: 9001, targetPort: raft}
    - {name: http, port: 8081, targetPort: http}
---
# Routes clients to any ready node. Binary protocol clients then learn the leader's address from that node.
apiVersion: v1
kind: Service
metadata:
  name: kvstore
  labels: {app.kubernetes.io/name: kvstore}
spec:
  type: ClusterIP
  selector: {app.kubernetes.io/name: kvstore}
  ports:
    - {name: raft, port: 9001, targetPort: raft}
    - {name: http, port: 8081, targetPort: http}
