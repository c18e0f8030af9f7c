# TLS from the sidecars to etcd.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: app
spec:
  template:
    spec:
      initContainers:
        - name: drm
          env:
            - {name: DRM_ENDPOINTS, value: "https://etcd-0.etcd:2379,https://etcd-1.etcd:2379,https://etcd-2.etcd:2379"}
            - {name: DRM_CACERT, value: /etc/drm/etcd/ca.crt}
            - {name: DRM_CERT, value: /etc/drm/etcd/tls.crt}
            - {name: DRM_KEY, value: /etc/drm/etcd/tls.key}
          volumeMounts:
            - {name: drm-etcd, mountPath: /etc/drm/etcd, readOnly: true}
      volumes:
        - {name: drm-etcd, secret: {secretName: drm-etcd}}
