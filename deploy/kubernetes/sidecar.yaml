# drm as a native sidecar (Kubernetes 1.30 and later). Each pod's drm holds a share of the resources and forwards their
# messages to the application in the same pod. An example resource:
#
#	etcdctl put /drm/resources/websocket/ticker '{
#	  "url": "wss://stream.example.com/ticker",
#	  "requires": {"sidecar": "app"},
#	  "sink": {"type": "http", "url": "http://127.0.0.1:8080/events"}}'
#
# Kubernetes stops the application before drm, but starts both preStop hooks at once. drm's hook hands the resources off
# to the other pods, while the application's hook keeps it listening.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: app
  labels: {drm/sidecar: "true"} # for the component secured/
spec:
  replicas: 3
  selector:
    matchLabels: {app.kubernetes.io/name: app}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: app
        drm/etcd-client: "true" # for etcd's NetworkPolicy
        drm/sidecar: "true" # for the PodMonitor in monitor.yaml
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The application's preStop hook and shutdown time, plus DRM_DRAIN_TIMEOUT.
      terminationGracePeriodSeconds: 50
      securityContext:
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: drm
          image: drm:latest
          restartPolicy: Always # makes the container a sidecar
          args: [run]
          env:
            - name: DRM_NODE
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: DRM_ENDPOINTS, value: "etcd-0.etcd:2379,etcd-1.etcd:2379,etcd-2.etcd:2379"}
            # Specs require this label so that they run only on nodes with the application.
            - {name: DRM_LABEL, value: sidecar=app}
            # A sidecar that exits would keep its pod from starting or becoming ready.
            - {name: DRM_WAIT_FOR_ETCD, value: forever}
            # The API is reachable only within the pod. The kubelet and Prometheus use the metrics port.
            - {name: DRM_LISTEN, value: "127.0.0.1:7376"}
            - {name: DRM_METRICS_LISTEN, value: ":7377"}
            - {name: DRM_SECRET_DIR, value: /etc/drm/secrets}
            # Specs can read every variable of this container, except drm's own. List names or patterns if it gets others.
            - {name: DRM_SECRET_ENV, value: "*"}
            # The application listens on loopback, which the egress guard blocks by default.
            - {name: DRM_EGRESS_ALLOW_LOOPBACK, value: "true"}
          ports:
            - {name: drm, containerPort: 7377}
          lifecycle:
            preStop:
              exec:
                command: [/drm, drain, --until-exit, --force, --wait=false, --reason=the pod is stopping]
          # The application starts once drm runs; it need not wait for etcd. There is no readinessProbe: it would apply
          # to the whole pod, so an etcd outage would take the application out of service.
          startupProbe:
            httpGet: {path: /livez, port: drm}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: drm}
            periodSeconds: 10
            failureThreshold: 3
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: drm-secrets, mountPath: /etc/drm/secrets, readOnly: true}
      volumes:
        # The default mode lets drm read the files without an fsGroup, which would also apply to the application's volumes.
        - name: drm-secrets
          secret: {secretName: drm-secrets, optional: true}
      containers:
        - name: app
          image: app:latest
          lifecycle:
            preStop:
              sleep: {seconds: 5} # must outlast drm's hand-off
          # Pod Security "restricted" needs this of every container. The image must have a numeric user other than 0.
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          ports:
            - {name: http, containerPort: 8080}
          readinessProbe:
            httpGet: {path: /healthz, port: http}
