# Saves a snapshot of the etcd in etcd.yaml every hour, and keeps the last 24. docs/kubernetes.md shows how to download
# and restore one. etcd's image has no shell, so a second container names and deletes the files.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: etcd-backup
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 8Gi}} # must hold 25 times etcd's database
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: etcd-backup
spec:
  schedule: "0 * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 1800 # a pod that can't start must not block later runs
      template:
        metadata:
          labels:
            app.kubernetes.io/name: etcd-backup
            drm/etcd-client: "true" # for etcd's NetworkPolicy
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            seccompProfile: {type: RuntimeDefault}
          initContainers:
            - name: save
              image: gcr.io/etcd-development/etcd:v3.7.3
              command: [etcdctl, snapshot, save, /backup/new]
              env:
                - {name: ETCDCTL_ENDPOINTS, value: "etcd-0.etcd:2379"} # etcdctl takes a snapshot from only one member
              terminationMessagePolicy: FallbackToLogsOnError
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: backup, mountPath: /backup}
          containers:
            - name: rotate
              image: busybox:1.37
              command:
                - sh
                - -ec
                - |
                  cd /backup
                  mv new "`date -u +%Y-%m-%dT%H%M%SZ`.db"
                  ls -r *.db | tail -n +25 | xargs rm -f
                  ls -l *.db
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: backup, mountPath: /backup}
          volumes:
            - name: backup
              persistentVolumeClaim: {claimName: etcd-backup}
