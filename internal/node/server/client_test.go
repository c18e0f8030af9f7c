package server

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/certtest"
)

var errNotHeldForTest = control.ErrNotHeld

// addPeer adds another node to g's view, as the holder of a websocket.
func (g *securedNode) addPeer(other *securedNode, holds string) {
	key := cluster.Key{Kind: "websocket", ID: holds}
	n := other.nodeRecord()
	g.add(cluster.ResourceInfo{Key: key, Holder: other.id, Address: n.Address, Scheme: n.Scheme})
	g.info.Self = g.id
	g.info.Nodes = []cluster.NodeInfo{{ID: g.id, Node: g.nodeRecord()}, {ID: other.id, Node: n}}
}

// nodeRecord returns the value of the node's key in etcd.
func (g *securedNode) nodeRecord() cluster.Node {
	n := cluster.Node{ID: g.id, Address: g.addr}
	g.access.Describe(&n)
	return n
}

// Nodes forward messages with their shared token or their certificates, regardless of the client's credentials.
func TestNodesAuthenticateEachOther(t *testing.T) {
	dir := t.TempDir()
	ca := certtest.New(t, dir)
	ca.Leaf("drm.svc") // a name that all nodes share, and that is no node's address
	tokens := AccessOptions{RightsFile: replaceFile(t, filepath.Join(dir, "access"), accessLines)}
	secured := tokens
	secured.CertFile, secured.KeyFile = ca.Cert("drm.svc"), ca.Key("drm.svc")
	certificates := secured
	certificates.RightsFile, certificates.ClientCAFile = "", ca.Cert("ca")
	for name, o := range map[string]AccessOptions{"tokens": tokens, "tokens by TLS": secured, "certificates": certificates} {
		t.Run(name, func(t *testing.T) {
			a, b := startSecuredNode(t, "node-a", o), startSecuredNode(t, "node-b", o, "feed")
			a.addPeer(b, "feed")
			b.addPeer(a, "other")
			as := clientTLSConfig(t, ca, "")
			header := []string{"Authorization", "Bearer " + operateToken}
			if o.RightsFile == "" {
				as, header = clientTLSConfig(t, ca, "drm.svc"), nil
			}
			if status, body := a.request(t, as, "POST", "/v1/resources/websocket/feed/send", header...); status != 200 || !strings.Contains(body, "node-b") {
				t.Errorf("sent through the other node: %d %s", status, body)
			}
			if log := b.log.String(); !strings.Contains(log, "through=node-a") || strings.Contains(log, "by=anonymous") {
				t.Errorf("the holder says: %s", log)
			}
			// A client gains nothing by merely naming a node as the forwarder.
			if status, _ := b.request(t, clientTLSConfig(t, ca, ""), "POST", "/v1/resources/websocket/feed/send", forwardedByHeader, "node-a"); status != 401 {
				t.Errorf("a client that claims to be node-a: %d", status)
			}
		})
	}
}

// A token sent in plaintext is exposed to eavesdroppers, so a port with TLS rejects it.
func TestPlaintextIsRejected(t *testing.T) {
	dir := t.TempDir()
	ca := certtest.New(t, dir)
	ca.Leaf("node")
	b := startSecuredNode(t, "node-b", AccessOptions{
		CertFile: ca.Cert("node"), KeyFile: ca.Key("node"), RightsFile: replaceFile(t, filepath.Join(dir, "access"), accessLines),
	})
	b.url = "http://" + b.addr
	status, body := b.request(t, nil, "POST", "/v1/events/orders", "Authorization", "Bearer "+publishToken)
	if status != http.StatusUnauthorized || !strings.Contains(body, "https://") {
		t.Errorf("a token in clear: %d %s", status, body)
	}
}

// A node without credentials for other nodes is not trusted, and its errors say what to configure.
func TestNodesWithoutCredentials(t *testing.T) {
	const send = "/v1/resources/websocket/feed/send"
	restricted := AccessOptions{RightsFile: replaceFile(t, filepath.Join(t.TempDir(), "access"), "oncall read,operate "+operateToken)}
	for _, c := range []struct {
		name            string
		options         AccessOptions
		named, forwards int // the status for a client that names the node, and for one that sends through it
	}{
		{"without access control", AccessOptions{}, 401, 503},
		{"restricted", restricted, 401, 503},
		{"read-only", AccessOptions{ReadOnly: true}, 401, 403},
	} {
		holder, other := startSecuredNode(t, "holder", restricted, "feed"), startSecuredNode(t, "other", c.options)
		holder.addPeer(other, "none")
		other.addPeer(holder, "feed")
		if status, body := holder.request(t, nil, "POST", send, forwardedByHeader, "other"); status != c.named {
			t.Errorf("in the name of a node that is %s: got %d %s, want %d", c.name, status, body, c.named)
		}
		status, body := other.request(t, nil, "POST", send, "Authorization", "Bearer "+operateToken)
		if status != c.forwards || status == 503 && !strings.Contains(body, "nodes operate TOKEN") {
			t.Errorf("through a node that is %s: got %d %s, want %d", c.name, status, body, c.forwards)
		}
		err := other.access.Caller().Read(t.Context(), holder.nodeRecord(), "/v1/cluster", "other", new(any))
		if err == nil || !strings.Contains(err.Error(), "nodes operate TOKEN") {
			t.Errorf("a query of a node that is %s: got %v, want the remedy", c.name, err)
		}
	}
}

// In Kubernetes no certificate names a node's address. A caller that has the nodes' shared certificate verifies them by
// its names.
func TestNodesAreVerifiedByASharedCertificate(t *testing.T) {
	ca := certtest.New(t, t.TempDir())
	ca.Leaf("drm.svc")
	shared, err := tls.LoadX509KeyPair(ca.Cert("drm.svc"), ca.Key("drm.svc"))
	if err != nil {
		t.Fatal(err)
	}
	for file, known := range map[string]bool{"drm.svc": true, "ca": false} {
		configs, err := NewCaller(Caller{CAFile: ca.Cert(file)}).tlsConfigs("10.0.0.7")
		if err != nil {
			t.Fatal(err)
		}
		if err := configs[0].VerifyConnection(tls.ConnectionState{PeerCertificates: []*x509.Certificate{shared.Leaf}}); (err == nil) != known {
			t.Errorf("with %s.crt: %v", file, err)
		}
	}
}
