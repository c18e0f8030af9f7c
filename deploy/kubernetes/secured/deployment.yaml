# TLS for the nodes, whose API then accepts writes.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: drm
spec:
  template:
    spec:
      containers:
        - name: drm
          env:
            - {name: DRM_READ_ONLY, value: "false"}
            - {name: DRM_LISTEN_CERT, value: /etc/drm/http/tls.crt}
            - {name: DRM_LISTEN_KEY, value: /etc/drm/http/tls.key}
            # The CA for commands in the pod that call the nodes' API, such as "drm top".
            - {name: DRM_NODE_CACERT, value: /etc/drm/http/tls.crt}
            - {name: DRM_ENDPOINTS, value: "https://etcd-0.etcd:2379,https://etcd-1.etcd:2379,https://etcd-2.etcd:2379"}
            - {name: DRM_CACERT, value: /etc/drm/etcd/ca.crt}
            - {name: DRM_CERT, value: /etc/drm/etcd/tls.crt}
            - {name: DRM_KEY, value: /etc/drm/etcd/tls.key}
          volumeMounts:
            - {name: etcd, mountPath: /etc/drm/etcd, readOnly: true}
            - {name: http, mountPath: /etc/drm/http, readOnly: true}
      volumes:
        - {name: http, secret: {secretName: drm-http, defaultMode: 0440}}
        - {name: etcd, secret: {secretName: drm-etcd, defaultMode: 0440}}
