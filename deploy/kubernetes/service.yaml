# Any node answers for the whole cluster. The port for metrics is for monitor.yaml, which has each node asked by itself.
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
