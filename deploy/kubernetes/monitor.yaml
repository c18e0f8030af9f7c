# For the Prometheus operator, which brings ServiceMonitor along, so that this is not part of kustomization.yaml:
#
#	kubectl apply -f deploy/kubernetes/monitor.yaml
#
# Each node is scraped by itself. The alerts are in deploy/prometheus/rules.yml, and become a PrometheusRule by
#
#	{ printf 'apiVersion: monitoring.coreos.com/v1\nkind: PrometheusRule\nmetadata: {name: drm}\nspec:\n'
#	  sed 's/^/  /' deploy/prometheus/rules.yml; } | kubectl apply -f -
#
# Add to each the labels by which your Prometheus selects them, such as release.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: drm
  labels: {app.kubernetes.io/name: drm}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: drm}
  endpoints:
    - port: metrics
      interval: 15s
      relabelings:
        # A job for each cluster, so that the alerts tell them apart.
        - sourceLabels: [__meta_kubernetes_namespace, __meta_kubernetes_service_name]
          separator: /
          targetLabel: job
---
# Sidecars have no Service.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: drm-sidecars
  labels: {app.kubernetes.io/name: drm}
spec:
  selector:
    matchLabels: {drm/sidecar: "true"}
  podMetricsEndpoints:
    - port: drm
      interval: 15s
      relabelings:
        # The same job as above: they are nodes of the same cluster.
        - sourceLabels: [__meta_kubernetes_namespace]
          replacement: $1/drm
          targetLabel: job
