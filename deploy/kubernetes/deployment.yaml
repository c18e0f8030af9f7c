# A drm cluster of three nodes.
#
# A Deployment is enough, because nodes store nothing on disk and a new pod is a new node. In a rollout, a new pod joins
# before an old one hands off its resources and exits.
#
# The HTTP API needs a token from the Secret drm-access (see kustomization.yaml), and is read-only. To make changes,
# run drm in a pod:
#
#	kubectl exec deploy/drm -- /drm put websocket/a '{"url": "wss://stream.example.com/"}'
#	kubectl exec deploy/drm -- /drm get
#
# The component secured/ adds TLS for the API and etcd, and allows writes.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: drm
spec:
  replicas: 3
  selector:
    matchLabels: {app.kubernetes.io/name: drm}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  minReadySeconds: 5
  template:
    metadata:
      labels: {app.kubernetes.io/name: drm}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Must exceed DRM_DRAIN_TIMEOUT (20 s by default) plus the time to stop.
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: drm}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: drm}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: drm
          image: drm:latest
          args: [run]
          env:
            - name: DRM_NODE
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: DRM_LISTEN, value: ":7376"}
            # Other nodes connect to the pod's IP, because a Deployment's pod names don't resolve.
            - name: DRM_ADVERTISE
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - {name: DRM_ACCESS_FILE, value: /etc/drm/access/access}
            # For commands in the pod that call the nodes' API, such as "drm top".
            - {name: DRM_TOKEN_FILE, value: /etc/drm/access/token}
            - {name: DRM_READ_ONLY, value: "true"}
            # Only health checks and metrics, for the kubelet and Prometheus.
            - {name: DRM_METRICS_LISTEN, value: ":7377"}
            - {name: DRM_SECRET_DIR, value: /etc/drm/secrets}
            # Specs can read every variable of this container, except drm's own. List names or patterns if it gets others.
            - {name: DRM_SECRET_ENV, value: "*"}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # The Services' host names. drm rejects requests for other names; IP addresses are always allowed.
            - {name: DRM_ALLOW_HOST, value: "drm,drm.$(POD_NAMESPACE),drm-page,drm-page.$(POD_NAMESPACE),.svc,.svc.cluster.local"}
            - {name: DRM_LOG_FORMAT, value: json}
            - {name: DRM_ENDPOINTS, value: "etcd-0.etcd:2379,etcd-1.etcd:2379,etcd-2.etcd:2379"}
            # A pod that starts without etcd shows the outage on its page, and then joins without a restart backoff.
            - {name: DRM_WAIT_FOR_ETCD, value: forever}
            # Uncomment to let resources connect to private addresses, and allow those in network.yaml too.
            #- {name: DRM_EGRESS_ALLOW_PRIVATE, value: "true"}
          ports:
            - {name: api, containerPort: 7376}
            - {name: metrics, containerPort: 7377}
          # A node is ready once it has a lease and has made its first plan. A rollout waits for that.
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
          # Liveness does not depend on etcd, so that an etcd outage doesn't restart every node.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            failureThreshold: 3
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 1
            failureThreshold: 60
          # No CPU limit: a throttled node renews its leases late and loses its resources.
          resources:
            requests: {cpu: 200m, memory: 128Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secrets, mountPath: /etc/drm/secrets, readOnly: true}
            - {name: access, mountPath: /etc/drm/access, readOnly: true}
      volumes:
        - name: access
          secret: {secretName: drm-access, defaultMode: 0440}
        # The only files that specs can read with from_file.
        - name: secrets
          secret: {secretName: drm-secrets, defaultMode: 0440, optional: true}
