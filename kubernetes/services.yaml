# Generated from deploy/helm/fastkv by scripts/manifests.py. See docs/kubernetes.md#without-helm.
# Gives each pod a DNS name before it is ready, because the nodes must find each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: kvstore-peers
  labels:
    app.kubernetes.io/name: kvstore
    app.kubernetes.io/component: peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: kvstore
  ports:
    - {name: etcd, port: 2379, targetPort: etcd}
    - {name: http, port: 8081, targetPort: http}
    - {name: raft, port: 9001, targetPort: raft}
    - {name: redis, port: 6379, targetPort: redis}
    - {name: redis-cluster, port: 7000, targetPort: redis-cluster}
    - {name: sentinel, port: 26379, targetPort: sentinel}
---
# Routes clients to any ready node.
apiVersion: v1
kind: Service
metadata:
  name: kvstore
  labels:
    app.kubernetes.io/name: kvstore
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: kvstore
  ports:
    - {name: etcd, port: 2379, targetPort: etcd}
    - {name: http, port: 8081, targetPort: http}
    - {name: raft, port: 9001, targetPort: raft}
    - {name: redis, port: 6379, targetPort: redis}
    - {name: redis-cluster, port: 7000, targetPort: redis-cluster}
    - {name: sentinel, port: 26379, targetPort: sentinel}
