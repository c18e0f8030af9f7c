package diagnose

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/node/descriptors"
	"github.com/drm-cluster/drm/internal/node/server"
)

// condition is a node's response to GET /v1/condition, which drm doctor requests.
type condition struct {
	Flags    map[string]string `json:"flags"` // flags that should be equal on all nodes
	Open     int               `json:"open_files"`
	Limit    int               `json:"open_files_limit"` // 0 means no limit
	Warnings []string          `json:"warnings"`         // about access control on the HTTP port
	// Until is when the certificate of the node's HTTP port expires.
	Until time.Time `json:"certificate_until,omitzero"`
	// EtcdUntil is when the node's client certificate for etcd expires.
	EtcdUntil time.Time `json:"etcd_certificate_until,omitzero"`
	// Uptime is how long the worker has been running.
	Uptime cluster.Duration `json:"uptime"`
	// LackedCPU is when the node last lacked CPU time, if it has lately.
	LackedCPU time.Time `json:"lacked_cpu,omitzero"`

	Certificates   []certs.Expiry       `json:"certificates,omitempty"`
	Peers          []server.PeerCheck   `json:"peers,omitempty"` // only with ?peers_timeout_ms=
	HistoryFailure *node.HistoryFailure `json:"history_failure,omitempty"`
}

// maxPeersTimeout is the longest time that a request may allow for a node's calls to other nodes. It is well below
// the server's write timeout of 30 s, after which the result could not be sent.
const maxPeersTimeout = 20 * time.Second

// ConditionRoute returns the route from which Doctor reads a node's condition. flags returns the flags that should be
// equal on all nodes, warnings the warnings about the HTTP port, and self the node.
func ConditionRoute(flags func() map[string]string, warnings func() []string, self func() *node.Node) server.Route {
	started := time.Now()
	return server.Route{
		Path: "/v1/condition", Description: "the node's flags, open files, certificates and HTTP port warnings, for drm doctor; ?peers_timeout_ms=",
		Answer: func(r *http.Request) (any, error) {
			q, err := server.Query(r, "peers_timeout_ms")
			if err != nil {
				return nil, err
			}
			timeout, err := server.ParseIntParam("peers_timeout_ms", q.Get("peers_timeout_ms"), 0, 1, int(maxPeersTimeout.Milliseconds()))
			if err != nil {
				return nil, err
			}
			n, c := self(), readCondition(flags(), warnings())
			c.Uptime, c.Certificates, c.HistoryFailure = cluster.Duration(time.Since(started)), n.Certificates(), n.HistoryFailure()
			c.LackedCPU = n.LackedCPU()
			for _, e := range c.Certificates {
				switch e.Use {
				case certs.UseListen:
					c.Until = e.At
				case certs.UseEtcdClient:
					c.EtcdUntil = e.At
				}
			}
			if timeout > 0 {
				c.Peers = n.CheckPeers(r.Context(), time.Duration(timeout)*time.Millisecond)
			}
			return c, nil
		},
	}
}

// fetchCondition fetches the condition of n, and lets n call other nodes for two thirds of timeouts.NodeCall.
func fetchCondition(ctx context.Context, caller *server.Caller, n cluster.Node) (c condition, err error) {
	err = caller.Read(ctx, n, fmt.Sprint("/v1/condition?peers_timeout_ms=", min(timeouts.NodeCall.Duration()*2/3, maxPeersTimeout).Milliseconds()), "", &c)
	if response, ok := errors.AsType[*server.ResponseError](err); ok && response.Status == http.StatusBadRequest { // an older version
		err = caller.Read(ctx, n, "/v1/condition", "", &c)
	}
	return c, err
}

// readCondition builds a condition with the process's open file count.
func readCondition(flags map[string]string, warnings []string) condition {
	c := condition{Flags: flags, Warnings: append([]string{}, warnings...)}
	files, _ := descriptors.Read() // after an error, no limit is reported
	c.Limit = files.Limit
	open, err := os.ReadDir("/proc/self/fd")
	c.Open = len(open)
	if errors.Is(err, syscall.EMFILE) {
		c.Open = c.Limit // no descriptor is left for reading the directory
	}
	return c
}

// Healthcheck requests /livez, or /readyz if ready is set, from the node at the URL base, and prints the response. It
// returns an error unless the status is 200.
func Healthcheck(ctx context.Context, out io.Writer, base string, ready bool) error {
	path := "/livez"
	if ready {
		path = "/readyz"
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, base+path, nil)
	if err != nil {
		return fmt.Errorf("call node: %w", err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return fmt.Errorf("call node: %w", err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, 4096))
	if err != nil {
		return fmt.Errorf("call node: %w", err)
	}
	text := strings.TrimSpace(string(body))
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("node is unhealthy: %s: %s", response.Status, text)
	}
	_, err = fmt.Fprintln(out, text)
	return err
}
