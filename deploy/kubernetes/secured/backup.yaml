# TLS from the backup job to etcd.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: etcd-backup
spec:
  jobTemplate:
    spec:
      template:
        spec:
          initContainers:
            - name: save
              env:
                - {name: ETCDCTL_ENDPOINTS, value: "https://etcd-0.etcd:2379"}
                - {name: ETCDCTL_CACERT, value: /etc/drm/etcd/ca.crt}
                - {name: ETCDCTL_CERT, value: /etc/drm/etcd/tls.crt}
                - {name: ETCDCTL_KEY, value: /etc/drm/etcd/tls.key}
              volumeMounts:
                - {name: drm-etcd, mountPath: /etc/drm/etcd, readOnly: true}
          volumes:
            - {name: drm-etcd, secret: {secretName: drm-etcd, defaultMode: 0440}}
