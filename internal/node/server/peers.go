package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// maxPeersChecked limits the calls of CheckPeers, so that checking all nodes of a large cluster takes linear time.
const maxPeersChecked = 8

// AddressRemedy is the remedy for a node whose address leads to another server than its API.
const AddressRemedy = "set the node's --advertise to the address of its --listen port; a Go program must serve Handler at the root of Options.Address"

// PeerCheck is the result of a call from one node to another.
type PeerCheck struct {
	Node   string `json:"node"`
	Error  string `json:"error,omitempty"`
	Remedy string `json:"remedy,omitempty"`
}

// CheckPeers calls the nodes that follow self in nodes, cyclically, as self does when it forwards a request.
func CheckPeers(ctx context.Context, c *Caller, self string, nodes []cluster.Node, timeout time.Duration) []PeerCheck {
	i := slices.IndexFunc(nodes, func(n cluster.Node) bool { return n.ID == self })
	peers := slices.DeleteFunc(slices.Concat(nodes[i+1:], nodes[:max(i, 0)]), func(n cluster.Node) bool { return n.Address == "" })
	peers = peers[:min(len(peers), maxPeersChecked)]
	checks := make([]PeerCheck, len(peers))
	callEachWithin(ctx, timeout, peers, func(ctx context.Context, i int, n cluster.Node) {
		var answer struct {
			Self string `json:"self"`
		}
		err := c.Read(ctx, n, "/v1/cluster", self, &answer)
		if err == nil && answer.Self != n.ID {
			err = fmt.Errorf("node %s responds at %s", answer.Self, n.Address)
		}
		checks[i] = NewPeerCheck(n, err)
	})
	return checks
}

// NewPeerCheck returns the result of a call from this node to n that ended with err, which may be nil.
func NewPeerCheck(n cluster.Node, err error) PeerCheck {
	if err == nil {
		return PeerCheck{Node: n.ID}
	}
	text := strings.TrimSuffix(err.Error(), forwarderHint)
	if response, ok := errors.AsType[*ResponseError](err); ok && response.Status == http.StatusMisdirectedRequest {
		text = "another node responds at " + n.Address
	}
	return PeerCheck{n.ID, text, adviseOnCall(err)}
}

// adviseOnCall returns the remedy for the error of a call from one node to another.
func adviseOnCall(err error) string {
	var (
		response   *ResponseError
		name       x509.HostnameError
		invalid    x509.CertificateInvalidError
		unverified *tls.CertificateVerificationError
		network    *net.OpError
	)
	switch {
	case errors.As(err, &response) && isDenial(response.Status):
		return CredentialsRemedy
	case errors.Is(err, ErrForeign), response != nil && response.Status == http.StatusNotFound:
		return AddressRemedy
	case response != nil && response.Status != http.StatusMisdirectedRequest:
		return "read the log of the called node"
	case errors.As(err, &name):
		return "give the called node a certificate for its --advertise address, or all nodes certificates with a common DNS name"
	case errors.As(err, &invalid):
		return "renew the certificate of the called node, or its CA"
	case errors.As(err, &unverified):
		return "give every node the CAs of all nodes' certificates, with --node-cacert"
	case errors.As(err, &network) && network.Op == "remote error": // how crypto/tls reports an alert from the peer
		return "renew the certificate of the calling node, or add its CA to the --listen-client-ca of the called node"
	}
	return "set --advertise (in Go, Options.Address) on the called node to an address at which the other nodes reach it, and allow that traffic"
}
