# Requires the Prometheus operator's CRDs, so kustomization.yaml does not include this file by default:
#
#	kubectl apply -f deploy/kubernetes/monitor.yaml
#
# Each node is scraped individually, at its metrics port, which needs no token or TLS even with secured/.
# To install the alerts of deploy/prometheus/rules.yml as a PrometheusRule:
#
#	{ printf 'apiVersion: monitoring.coreos.com/v1\nkind: PrometheusRule\nmetadata: {name: drm}\nspec:\n'
#	  sed 's/^/  /' deploy/prometheus/rules.yml; } | kubectl apply -f -
#
# Add to each object the labels that your Prometheus selects, such as release.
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
      honorLabels: true # the operator's label endpoint would replace that of drm_etcd_endpoint_up
      relabelings:
        # One job per cluster, so that alerts distinguish clusters.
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
      honorLabels: true # the operator's label endpoint would replace that of drm_etcd_endpoint_up
      relabelings:
        # The same job as above, because sidecars are nodes of the same cluster.
        - sourceLabels: [__meta_kubernetes_namespace]
          replacement: $1/drm
          targetLabel: job
