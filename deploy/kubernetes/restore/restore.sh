#!/bin/sh
# Stops drm and etcd, restores the snapshot drm.db on all three members, and starts both again. Run it in the directory
# of the manifests, which must have that file. See docs/kubernetes.md.
#
# A damaged snapshot replaces nothing. Each volume keeps its previous data in /data/before-restore-….
set -e
kubectl scale --replicas=0 deploy/drm
kubectl wait --for=delete --timeout=5m pod -l app.kubernetes.io/name=drm
kubectl scale --replicas=0 statefulset/etcd
kubectl wait --for=delete --timeout=5m pod -l app.kubernetes.io/name=etcd
token=restore-$(date +%s)
for member in etcd-0 etcd-1 etcd-2; do
  pod=restore-$member
  kubectl delete --ignore-not-found pod "$pod"
  sed "s/MEMBER/$member/g; s/TOKEN/$token/g" restore/member.yaml | kubectl create -f -
  kubectl wait --for=jsonpath='{.status.initContainerStatuses[0].state.running.startedAt}' --timeout=5m "pod/$pod"
  kubectl exec -i "$pod" -c receive -- sh -c 'cat > /snapshot/part && mv /snapshot/part /snapshot/drm.db' < drm.db
  kubectl wait --for=jsonpath='{.status.phase}'=Succeeded --timeout=5m "pod/$pod"
  kubectl delete pod "$pod"
done
kubectl scale --replicas=3 statefulset/etcd
kubectl scale --replicas=3 deploy/drm
