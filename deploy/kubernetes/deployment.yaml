# Three nodes that hold the resources of their cluster.
#
# A Deployment fits: a node keeps nothing on disk, and a new pod is simply a new node. To roll out, one pod joins
# before one leaves, and the one that leaves hands its resources to the others without a gap.
#
# Over HTTP they can be looked at and nothing more. What is to be done is done in a pod, by who may enter it:
#
#	kubectl exec deploy/drm -- /drm put websocket/a '{"url": "wss://stream.example.com/"}'
#	kubectl exec deploy/drm -- /drm get
#
# The component secured/ adds credentials for the API, and TLS there and to etcd.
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
      # More than DRM_DRAIN_TIMEOUT, 20 s, and what stopping takes.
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
            # Where the others reach it: the names of a Deployment's pods are known to nobody.
            - name: DRM_ADVERTISE
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - {name: DRM_READ_ONLY, value: "true"}
            # Health and metrics alone, for the kubelet and Prometheus.
            - {name: DRM_METRICS_LISTEN, value: ":7377"}
            - {name: DRM_SECRET_DIR, value: /etc/drm/secrets}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # The names of the Service: requests under any other name but an IP address are refused.
            - {name: DRM_ALLOW_HOST, value: "drm,drm.$(POD_NAMESPACE),.svc,.svc.cluster.local"}
            - {name: DRM_LOG_FORMAT, value: json}
            - {name: DRM_ENDPOINTS, value: "etcd-0.etcd:2379,etcd-1.etcd:2379,etcd-2.etcd:2379"}
            # Pods of both start together. Less than the startupProbe allows.
            - {name: DRM_WAIT_FOR_ETCD, value: 50s}
            # To connect to services of your own as well, and not only out of the cluster: see network.yaml too.
            #- {name: DRM_EGRESS_ALLOW_PRIVATE, value: "true"}
          ports:
            - {name: api, containerPort: 7376}
            - {name: metrics, containerPort: 7377}
          # Ready: the node holds its lease and has planned. Until then a rollout waits.
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
          # Alive does not depend on etcd: an outage of etcd must not restart every node on top of it.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            failureThreshold: 3
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 1
            failureThreshold: 60
          # No limit on CPU: a throttled node renews its leases late, and others take over.
          resources:
            requests: {cpu: 200m, memory: 128Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secrets, mountPath: /etc/drm/secrets, readOnly: true}
      volumes:
        # What specs may read with from_file, and nothing else.
        - name: secrets
          secret: {secretName: drm-secrets, defaultMode: 0440, optional: true}
