package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

const (
	// forwardTimeout limits a request that only a resource's holder can serve, including forwarding to that node.
	forwardTimeout = 10 * time.Second
	// maxResponseBytes limits the headers, and an error or send response, that are read from another node.
	maxResponseBytes = 64 << 10
	// forwardedByHeader names the node that has forwarded a request. Such a request is not forwarded again, because two
	// nodes with different views would forward it in a loop.
	forwardedByHeader = "Drm-Forwarded-By"
)

// holderResponse is the response of a resource's holder to a forwarded request.
type holderResponse struct {
	*http.Response
	info cluster.ResourceInfo
	body []byte
}

// callHolder finds the other node that holds a resource, makes call to it, and reads the response. ifSilent is what the
// error tells the client if the request may have arrived.
func (s *server) callHolder(ctx context.Context, key cluster.Key, ifSilent string, call func(cluster.ResourceInfo) (*http.Response, error)) (holderResponse, error) {
	info, err := s.findRemoteHolder(ctx, key)
	if err != nil {
		return holderResponse{}, err
	}
	response, err := call(info)
	if dial := (*net.OpError)(nil); errors.As(err, &dial) && dial.Op == "dial" {
		return holderResponse{}, fmt.Errorf("call node %s, which holds %s, at %s: %w", info.Holder, key, info.Address, err)
	}
	var body []byte
	if err == nil {
		defer response.Body.Close()
		body, err = io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
	}
	if err != nil {
		return holderResponse{}, httpError{http.StatusBadGateway, fmt.Sprintf("node %s did not respond; %s: %v", info.Holder, ifSilent, err)}
	}
	return holderResponse{response, info, body}, nil
}

// newDenial returns the error for a holder that has denied the request of the node self. Its status is 503, because self
// has accepted the client's credentials.
func (a holderResponse) newDenial(self, remedy string) error {
	return httpError{http.StatusServiceUnavailable, fmt.Sprintf("node %s holds %s, and responded %s to node %s; %s, or send to node %[1]s directly",
		a.info.Holder, a.info.Key, a.Status, self, remedy)}
}

// relay sends the response on to the client.
func (a holderResponse) relay(w http.ResponseWriter) {
	for _, name := range []string{"Content-Type", "Retry-After"} {
		if value := a.Header.Get(name); value != "" {
			w.Header().Set(name, value)
		}
	}
	w.WriteHeader(a.StatusCode)
	w.Write(a.body) //nolint:errcheck // fails only if the client is gone
}

// findRemoteHolder returns the resource key if another node with an HTTP address holds it, and otherwise an error.
func (s *server) findRemoteHolder(ctx context.Context, key cluster.Key) (cluster.ResourceInfo, error) {
	info, known, err := s.findResource(ctx, key)
	switch {
	case err != nil:
		return info, err
	case !known:
		return info, s.resourceNotFound(key)
	case info.Paused && info.Holder == "":
		return info, httpError{http.StatusServiceUnavailable, fmt.Sprintf("no node is running %s, because it is paused; resume it", key)}
	case info.Holder == "" || info.Holder == s.Node:
		return info, httpError{http.StatusServiceUnavailable, fmt.Sprintf("no node is running %s; see GET /v1/resources/%s for the reason", key, key)}
	case info.Address == "":
		return info, httpError{http.StatusServiceUnavailable, fmt.Sprintf("node %s holds %s, but has published no HTTP address", info.Holder, key)}
	}
	return info, nil
}
