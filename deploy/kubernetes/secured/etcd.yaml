# etcd serves clients over TLS and requires their certificates. Probes use the metrics port, which stays plain.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: etcd
spec:
  template:
    spec:
      containers:
        - name: etcd
          env:
            # Repeated because kustomize puts a patch's variables first, and $(ETCD_NAME) must follow its definition.
            - name: ETCD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: ETCD_LISTEN_CLIENT_URLS, value: "https://0.0.0.0:2379"}
            - {name: ETCD_ADVERTISE_CLIENT_URLS, value: "https://$(ETCD_NAME).etcd:2379"}
            - {name: ETCD_CERT_FILE, value: /etc/etcd/tls/tls.crt}
            - {name: ETCD_KEY_FILE, value: /etc/etcd/tls/tls.key}
            - {name: ETCD_TRUSTED_CA_FILE, value: /etc/etcd/tls/ca.crt}
            - {name: ETCD_CLIENT_CERT_AUTH, value: "true"}
            # For etcdctl in "kubectl exec".
            - {name: ETCDCTL_ENDPOINTS, value: "https://$(ETCD_NAME).etcd:2379"}
            - {name: ETCDCTL_CACERT, value: /etc/etcd/tls/ca.crt}
            - {name: ETCDCTL_CERT, value: /etc/etcd/tls/tls.crt}
            - {name: ETCDCTL_KEY, value: /etc/etcd/tls/tls.key}
          volumeMounts:
            - {name: tls, mountPath: /etc/etcd/tls, readOnly: true}
      volumes:
        - {name: tls, secret: {secretName: etcd-tls, defaultMode: 0440}}
