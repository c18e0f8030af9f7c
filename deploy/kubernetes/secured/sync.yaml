# TLS from the sync job to etcd.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: drm-sync
spec:
  jobTemplate:
    spec:
      template:
        spec:
          containers:
            - name: drm
              env:
                - {name: DRM_ENDPOINTS, value: "https://etcd-0.etcd:2379,https://etcd-1.etcd:2379,https://etcd-2.etcd:2379"}
                - {name: DRM_CACERT, value: /etc/drm/etcd/ca.crt}
                - {name: DRM_CERT, value: /etc/drm/etcd/tls.crt}
                - {name: DRM_KEY, value: /etc/drm/etcd/tls.key}
              volumeMounts:
                - {name: drm-etcd, mountPath: /etc/drm/etcd, readOnly: true}
          volumes:
            - {name: drm-etcd, secret: {secretName: drm-etcd, defaultMode: 0440}}
