# Takes effect only if the network plugin enforces policies. Independently, drm's egress guard blocks private addresses
# unless DRM_EGRESS_ALLOW_PRIVATE is set.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: drm
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: drm}
  policyTypes: [Ingress, Egress]
  ingress:
    - from: [{podSelector: {}}] # all pods in this namespace
      ports: [{port: api}]
    - from: [{namespaceSelector: {}}] # Prometheus, in any namespace
      ports: [{port: metrics}]
  egress:
    # DNS, at any address. NodeLocal DNSCache and Cloud DNS answer on the machine's network, which no pod selector
    # matches, at a link-local address or the Service's. To narrow this, add the nameserver of your pods' resolv.conf.
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    # If you use your own etcd, list its pods or addresses here.
    - to: [{podSelector: {matchLabels: {app.kubernetes.io/name: etcd}}}]
      ports: [{port: 2379}]
    - to: [{podSelector: {matchLabels: {app.kubernetes.io/name: drm}}}]
      ports: [{port: 7376}]
    # Public addresses. Add any internal services that resources connect to.
    - to:
        - ipBlock:
            cidr: 0.0.0.0/0
            except: [10.0.0.0/8, 100.64.0.0/10, 169.254.0.0/16, 172.16.0.0/12, 192.168.0.0/16]
        - ipBlock:
            cidr: ::/0
            except: [fc00::/7, fe80::/10]
