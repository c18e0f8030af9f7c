package server

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/metrics/rates"
)

// Caller is the HTTP client with which nodes and commands call nodes. It sends its credentials and verifies the nodes'
// certificates. It is safe for concurrent use.
type Caller struct {
	CAFile            string // CAs of the nodes' certificates, in addition to the system's
	CertFile, KeyFile string // the client certificate, for nodes that request one
	Token             string

	node      *Access // of the calling node; nil if the caller is not a node
	transport *http.Transport
}

// NewCaller returns a Caller with the settings of c.
func NewCaller(c Caller) *Caller {
	// No http.ProxyFromEnvironment: a proxy is meant for traffic that leaves the cluster.
	c.transport = &http.Transport{DialTLSContext: c.dialTLS, MaxIdleConnsPerHost: 1, IdleConnTimeout: time.Second, MaxResponseHeaderBytes: maxResponseBytes}
	return &c
}

// Caller returns a Caller with the node's own credentials.
func (a *Access) Caller() *Caller {
	if a == nil {
		a = &Access{}
	}
	return NewCaller(Caller{CAFile: a.NodeCAFile, node: a})
}

// DisableCalls makes the callers of a simulated node fail without connecting.
func (a *Access) DisableCalls() { a.offline = true }

// Send sends a message through the node that holds a websocket. by is the ID of the forwarding node, or empty. A
// *net.OpError with the Op "dial" means that nothing was sent.
func (c *Caller) Send(ctx context.Context, to cluster.ResourceInfo, contentType string, message []byte, by string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, to.HolderURL()+"/v1/resources/"+to.Key.String()+"/send", bytes.NewReader(message))
	if err != nil {
		return nil, err
	}
	if contentType != "" {
		request.Header.Set("Content-Type", contentType)
	}
	if by != "" {
		request.Header.Set(forwardedByHeader, by)
	}
	return c.roundTrip(request, to.Holder)
}

// getToken asks the holder of a resource for its access token, on behalf of the node by. Unless credential is empty, it
// is sent in place of the caller's token.
func (c *Caller) getToken(ctx context.Context, from cluster.ResourceInfo, credential, by string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, from.HolderURL()+"/v1/resources/"+from.Key.String()+"/token", nil)
	if err != nil {
		return nil, err
	}
	if credential != "" {
		request.Header.Set("Authorization", "Bearer "+credential)
	}
	request.Header.Set(forwardedByHeader, by)
	return c.roundTrip(request, from.Holder)
}

// Read sends a GET request for path, which may include a query, to a node, and decodes the JSON response into the value
// into. by is the ID of the forwarding node, or empty.
func (c *Caller) Read(ctx context.Context, node cluster.Node, path, by string, into any) error {
	body, err := c.get(ctx, node, path, by)
	if err != nil {
		return err
	}
	defer body.Close()
	if err := json.NewDecoder(body).Decode(into); err != nil {
		return fmt.Errorf("read the response of node %s at %s: %w", node.ID, node.Address, markForeign(err))
	}
	return nil
}

// ErrForeign means that a server responds at a node's address, but not with drm's API.
var ErrForeign = errors.New("the server there is not drm's API")

// markForeign returns ErrForeign if err, from decoding a response, shows that the body is not the expected JSON. It
// returns any other error, such as that of a lost connection, unchanged.
func markForeign(err error) error {
	_, malformed := errors.AsType[*json.SyntaxError](err)
	_, mistyped := errors.AsType[*json.UnmarshalTypeError](err)
	if malformed || mistyped || errors.Is(err, io.EOF) {
		return ErrForeign
	}
	return err
}

// get sends a GET request to a node and returns the response body. A status other than 200 is returned as a *Refusal.
func (c *Caller) get(ctx context.Context, node cluster.Node, path, by string) (io.ReadCloser, error) {
	if node.Address == "" {
		return nil, fmt.Errorf("node %s has published no HTTP address", node.ID)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, node.URL()+path, nil)
	if err != nil {
		return nil, err
	}
	if by != "" {
		request.Header.Set(forwardedByHeader, by)
	}
	response, err := c.roundTrip(request, node.ID)
	if err != nil && strings.Contains(err.Error(), "malformed HTTP") { // net/http has no type for this error
		err = ErrForeign
	}
	if err != nil {
		return nil, fmt.Errorf("call node %s at %s: %w", node.ID, node.Address, err)
	}
	if response.StatusCode == http.StatusOK {
		return response.Body, nil
	}
	defer response.Body.Close()
	var failure struct {
		Error string `json:"error"`
	}
	if err := json.NewDecoder(io.LimitReader(response.Body, maxResponseBytes)).Decode(&failure); err != nil {
		if response.StatusCode < http.StatusInternalServerError { // a proxy sends 5xx when the node behind it fails
			err = markForeign(err)
		}
		return nil, fmt.Errorf("read the response of node %s at %s (%s): %w", node.ID, node.Address, response.Status, err)
	}
	if c.node != nil && isDenial(response.StatusCode) {
		failure.Error += forwarderHint
	}
	return nil, &ResponseError{Node: node.ID, Status: response.StatusCode, Message: failure.Error}
}

// forwarderHint is appended to the error of a node that has denied another node's request.
const forwarderHint = "; that concerns the credentials of the forwarding node: " + CredentialsRemedy

// isDenial reports whether a status rejects the caller's credentials.
func isDenial(status int) bool {
	return status == http.StatusUnauthorized || status == http.StatusForbidden
}

// holderNode returns the holder of a resource, with only the fields that a Caller needs.
func holderNode(info cluster.ResourceInfo) cluster.Node {
	return cluster.Node{ID: info.Holder, Address: info.Address, Scheme: info.Scheme}
}

// ResponseError is an error response of a node.
type ResponseError struct {
	Node    string
	Status  int
	Message string
}

func (r *ResponseError) Error() string {
	return fmt.Sprintf("node %s responded: %s", r.Node, r.Message)
}

// roundTrip sends request to a node, with the caller's token unless the request has one.
func (c *Caller) roundTrip(request *http.Request, node string) (*http.Response, error) {
	request.Host = node // a node always accepts its ID as the host, whatever its address
	token := c.Token
	if c.node != nil {
		token = c.node.nodeToken()
	}
	if token != "" && request.Header.Get("Authorization") == "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	if c.node != nil && c.node.offline {
		return nil, errors.New("simulated nodes have no network")
	}
	return c.transport.RoundTrip(request)
}

// dialTLS opens a TLS connection with the first of tlsConfigs that verifies the node. It reports TLS errors as dial
// errors, because no request has been sent.
func (c *Caller) dialTLS(ctx context.Context, network, addr string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	configs, err := c.tlsConfigs(host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	var first error
	for _, config := range configs {
		conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, network, addr)
		if err == nil {
			return conn, nil
		}
		first = cmp.Or(first, err)
		if _, unverified := errors.AsType[*tls.CertificateVerificationError](err); !unverified {
			break
		}
	}
	if failed, ok := errors.AsType[*net.OpError](first); ok && failed.Op == "dial" {
		return nil, first
	}
	return nil, &net.OpError{Op: "dial", Net: network, Err: first}
}

// tlsConfigs returns the TLS configurations to try for a connection to host. The first is for a node that is in step
// with the caller, the second for one that has been renewed first, and a third for one that has not been renewed yet.
func (c *Caller) tlsConfigs(host string) ([]*tls.Config, error) {
	var current clientTLS
	var previous *portTLS
	switch {
	case c.node.Secure():
		port := refresh(c.node.certs, c.node.Log)
		current, previous = port.client, port.findPrevious()
	case c.node != nil && c.CAFile == "":
		// TLS is being rolled out and this node has no certificates yet, so it can't verify other nodes. Until now it
		// has sent everything in plaintext.
		return []*tls.Config{{InsecureSkipVerify: true}}, nil
	default:
		if _, err := current.trustFile(c.CAFile); err != nil {
			return nil, err
		}
		if c.CertFile != "" {
			own, err := certs.LoadPair(c.CertFile, c.KeyFile)
			if err != nil {
				return nil, fmt.Errorf("read certificate: %w", err)
			}
			current.own = []tls.Certificate{own}
		}
	}
	configs := []*tls.Config{current.configFor(host), current.configFor(host, "http/1.1", previousProtocol)}
	if previous != nil {
		configs = append(configs, previous.client.configFor(host))
	}
	return configs, nil
}

// CallEach calls call for all nodes concurrently, with a context that ends after timeouts.NodeCall.
func CallEach(ctx context.Context, nodes []cluster.Node, call func(ctx context.Context, i int, n cluster.Node)) {
	callEachWithin(ctx, timeouts.NodeCall.Duration(), nodes, call)
}

// callEachWithin is CallEach with another timeout.
func callEachWithin(ctx context.Context, timeout time.Duration, nodes []cluster.Node, call func(ctx context.Context, i int, n cluster.Node)) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var calling sync.WaitGroup
	for i, n := range nodes {
		calling.Go(func() { call(ctx, i, n) })
	}
	calling.Wait()
}

// LastMessage is the time of a resource's last message, which only its holder knows.
type LastMessage struct {
	At      time.Time `json:"last_message,omitzero"`
	Unknown string    `json:"last_message_error,omitempty"` // the error of the request to the holder
	None    bool      `json:"-"`                            // the kind has messages, but this run has had none
}

// ReadLastMessages queries the holders of resources concurrently. It waits only about a second, so that a lost node
// hardly delays a listing.
func ReadLastMessages(ctx context.Context, c *Caller, resources []cluster.ResourceInfo) map[cluster.Key]LastMessage {
	ctx, cancel := context.WithTimeout(ctx, time.Second+time.Duration(len(resources))*50*time.Microsecond)
	defer cancel()
	holders, keys := map[string]cluster.Node{}, map[string][]cluster.Key{}
	for _, r := range resources {
		holders[r.Holder], keys[r.Holder] = holderNode(r), append(keys[r.Holder], r.Key)
	}
	var mu sync.Mutex
	all := map[cluster.Key]LastMessage{}
	CallEach(ctx, slices.Collect(maps.Values(holders)), func(ctx context.Context, _ int, n cluster.Node) {
		var answer rates.Report
		err := c.Read(ctx, n, "/v1/rates?limit="+strconv.Itoa(maxRates), "", &answer)
		times := map[string]time.Time{}
		for _, r := range answer.Resources {
			times[r.Resource] = r.LastMessage
		}
		mu.Lock()
		defer mu.Unlock()
		for _, key := range keys[n.ID] {
			at := times[key.String()]
			all[key] = LastMessage{At: at, None: at.IsZero() && slices.Contains(answer.MessageKinds, key.Kind)}
			if err != nil {
				all[key] = LastMessage{Unknown: err.Error()}
			}
		}
	})
	return all
}
