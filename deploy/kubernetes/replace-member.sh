#!/bin/sh
# Replaces a member of etcd.yaml that has lost its data, and deletes that member's volume. See docs/kubernetes.md.
#
# The ConfigMap etcd-cluster makes a member without data join the others. Keep it, and delete it only to install a new
# etcd without a restore.
set -e
lost=${1:?name the lost member, such as etcd-2} healthy=${2:?name a healthy member, such as etcd-0}
kubectl get configmap etcd-cluster || kubectl create configmap etcd-cluster --from-literal=state=existing
members=$(kubectl exec "$healthy" -- etcdctl member list)
id=$(echo "$members" | grep -F "//$lost.etcd:2380" | cut -d , -f 1)
[ -z "$id" ] || kubectl exec "$healthy" -- etcdctl member remove "$id"
kubectl delete --ignore-not-found "pvc/data-$lost" "pod/$lost"
kubectl exec "$healthy" -- etcdctl member add "$lost" --peer-urls "http://$lost.etcd:2380"
kubectl rollout status --timeout=10m statefulset/etcd
