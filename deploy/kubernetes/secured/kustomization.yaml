# TLS for the API, and mutual TLS to etcd.
#
# Three secrets have the keys that cert-manager writes: drm-http (ca.crt, tls.crt and tls.key for the names of the
# Service drm, which all nodes share), drm-etcd (the same three of a client) and, for the bundled etcd, etcd-tls (the same
# three for etcd-0.etcd, etcd-1.etcd and etcd-2.etcd).
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
# A patch with a target is skipped if that object is not deployed.
patches:
  - {path: backup.yaml, target: {kind: CronJob, name: etcd-backup}}
  - {path: deployment.yaml, target: {kind: Deployment, name: drm}}
  - {path: etcd.yaml, target: {kind: StatefulSet, name: etcd}}
  - {path: sidecar.yaml, target: {kind: Deployment, labelSelector: drm/sidecar=true}}
  - {path: sync.yaml, target: {kind: CronJob, name: drm-sync}}
