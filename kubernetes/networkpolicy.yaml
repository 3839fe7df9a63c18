# Allows connections only from the nodes, and from pods in this namespace labelled kvstore-client=true. Clients must
# still authenticate. This takes effect only if the cluster's network plugin enforces policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kvstore
  labels: {app.kubernetes.io/name: kvstore}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: kvstore}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: kvstore}
        - podSelector:
            matchLabels: {kvstore-client: "true"}
      ports:
        - {port: raft}
        - {port: http}
