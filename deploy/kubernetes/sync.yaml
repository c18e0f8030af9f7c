# Keeps the cluster's resources in sync with the ConfigMap drm-specs, which Argo CD, Flux or kubectl maintains.
# docs/reference/kubernetes.md shows how to create it. To apply a change immediately:
#
#	kubectl create job --from=cronjob/drm-sync drm-sync-now
apiVersion: batch/v1
kind: CronJob
metadata:
  name: drm-sync
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 60
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 3
  jobTemplate:
    spec:
      backoffLimit: 0 # the next run is the retry
      activeDeadlineSeconds: 300 # a pod that can't start must not block later runs
      template:
        metadata:
          labels:
            app.kubernetes.io/name: drm-sync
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
          containers:
            - name: drm
              image: drm:latest
              args: [apply, -f, /specs, --prune, --max-removal, "0.5"]
              env:
                - {name: DRM_ENDPOINTS, value: "etcd-0.etcd:2379,etcd-1.etcd:2379,etcd-2.etcd:2379"}
                # With the default owner, this job would prune the resources that people apply by hand.
                - {name: DRM_OWNER, value: drm-sync}
              terminationMessagePolicy: FallbackToLogsOnError
              resources:
                requests: {cpu: 50m, memory: 64Mi}
                limits: {memory: 512Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: specs, mountPath: /specs, readOnly: true}
          volumes:
            # Not optional: a missing ConfigMap must not look like an empty one.
            - name: specs
              configMap: {name: drm-specs}
