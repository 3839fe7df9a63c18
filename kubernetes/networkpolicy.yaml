# Generated from deploy/helm/fastkv by scripts/manifests.py. See docs/kubernetes.md#without-helm.
# Takes effect only if the network plugin enforces policies. Clients must still authenticate.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kvstore
  labels:
    app.kubernetes.io/name: kvstore
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: kvstore
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: kvstore
        - podSelector:
            matchLabels:
              kvstore-client: "true"
      ports:
        - {port: etcd}
        - {port: http}
        - {port: raft}
        - {port: redis}
        - {port: redis-cluster}
        - {port: sentinel}
