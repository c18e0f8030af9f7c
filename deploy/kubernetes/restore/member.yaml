# Replaces the data of one stopped member of etcd.yaml with a snapshot. restore.sh fills in the member's name and
# the cluster's new token, and uploads the snapshot.
apiVersion: v1
kind: Pod
metadata:
  name: restore-MEMBER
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
    - name: receive
      image: busybox:1.37
      command:
        - sh
        - -ec
        - |
          rm -rf /data/restored # of an attempt that failed
          until [ -e /snapshot/drm.db ]; do sleep 1; done
          sleep 1 # lets the upload's "kubectl exec" end before this container does
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: snapshot, mountPath: /snapshot}
        - {name: data, mountPath: /data}
    - name: restore
      image: gcr.io/etcd-development/etcd:v3.7.3
      command:
        - etcdutl
        - snapshot
        - restore
        - /snapshot/drm.db
        - --data-dir=/data/restored
        - --name=MEMBER
        - --initial-advertise-peer-urls=http://MEMBER.etcd:2380
        - --initial-cluster=etcd-0=http://etcd-0.etcd:2380,etcd-1=http://etcd-1.etcd:2380,etcd-2=http://etcd-2.etcd:2380
        - --initial-cluster-token=TOKEN
        - --bump-revision=1000000000
        - --mark-compacted
      terminationMessagePolicy: FallbackToLogsOnError
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: snapshot, mountPath: /snapshot}
        - {name: data, mountPath: /data}
  containers:
    - name: replace
      image: busybox:1.37
      command:
        - sh
        - -ec
        - |
          cd /data
          [ ! -e etcd ] || mv etcd before-TOKEN
          mv restored etcd
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /data}
  volumes:
    - {name: snapshot, emptyDir: {}}
    - name: data
      persistentVolumeClaim: {claimName: data-MEMBER}
