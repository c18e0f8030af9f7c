# Who reaches whom, where the cluster's network keeps to policies. drm looks at each address that it connects to by itself
# too, and refuses private ones unless DRM_EGRESS_ALLOW_PRIVATE says otherwise.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: drm
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: drm}
  policyTypes: [Ingress, Egress]
  ingress:
    - from: [{podSelector: {}}] # all of this namespace
      ports: [{port: api}]
    - from: [{namespaceSelector: {}}] # Prometheus, wherever it runs
      ports: [{port: metrics}]
  egress:
    - to: [{namespaceSelector: {}}]
      ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    # For an etcd of your own, put its pods or addresses here.
    - to: [{podSelector: {matchLabels: {app.kubernetes.io/name: etcd}}}]
      ports: [{port: 2379}]
    - to: [{podSelector: {matchLabels: {app.kubernetes.io/name: drm}}}]
      ports: [{port: 7376}]
    # The world. Add your own services here, when resources are to connect to them.
    - to:
        - ipBlock:
            cidr: 0.0.0.0/0
            except: [10.0.0.0/8, 100.64.0.0/10, 169.254.0.0/16, 172.16.0.0/12, 192.168.0.0/16]
        - ipBlock:
            cidr: ::/0
            except: [fc00::/7, fe80::/10]
