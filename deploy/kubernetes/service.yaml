# Any node serves the API for the whole cluster. monitor.yaml uses the metrics port to scrape each node individually.
apiVersion: v1
kind: Service
metadata:
  name: drm
  labels: {app.kubernetes.io/name: drm} # monitor.yaml selects the Service by this label
spec:
  selector: {app.kubernetes.io/name: drm}
  ports:
    - {name: api, port: 7376, targetPort: api}
    - {name: metrics, port: 7377, targetPort: metrics}
---
# The web page, for an ingress. No node is ready while etcd is down, so the Service above then has no endpoints. This
# one keeps them, and the page reports the outage. It also reaches starting and stopping nodes, so programs call drm.
apiVersion: v1
kind: Service
metadata:
  name: drm-page
spec:
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: drm}
  ports:
    - {name: api, port: 7376, targetPort: api}
