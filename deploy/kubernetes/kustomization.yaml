# Create the API's access file, and then the cluster:
#
#	openssl rand -base64 24 > token
#	printf 'oncall read,publish,operate %s\nnodes operate %s\n' "$(cat token)" "$(openssl rand -base64 24)" > access
#	kubectl create secret generic drm-access --from-file=access --from-file=token
#	kubectl apply --kustomize deploy/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
# Name an image that the cluster can pull, such as registry.example.com/drm.
images:
  - {name: drm, newName: drm, newTag: latest}
resources:
  - deployment.yaml
  - disruption.yaml
  - service.yaml
  - network.yaml
  - etcd.yaml # to use your own etcd, remove this line and edit deployment.yaml and network.yaml
  # Optional; see docs/kubernetes.md.
  #- backup.yaml
  #- monitor.yaml
  #- sidecar.yaml
  #- sync.yaml
labels:
  - pairs: {app.kubernetes.io/part-of: drm}
    includeSelectors: false
# TLS. secured/kustomization.yaml lists the required secrets.
#components: [secured]
