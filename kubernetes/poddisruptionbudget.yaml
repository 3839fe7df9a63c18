# Generated from deploy/helm/fastkv by scripts/manifests.py. See docs/kubernetes.md#without-helm.
# Preserves the majority: a drain evicts one node at a time, and waits until it is ready again.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kvstore
  labels:
    app.kubernetes.io/name: kvstore
spec:
  maxUnavailable: 1
  # Without a leader no pod is ready, and the default policy would then block every drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: kvstore
