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
