# Evict one node at a time, so that its resources have moved before the next eviction.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: drm
spec:
  maxUnavailable: 1
  # A pod that isn't ready holds no resources, and must not block the drain of a machine.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: drm}
