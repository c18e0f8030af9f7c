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
}

// ConditionRoute returns the route from which Doctor reads a node's condition. flags returns the flags that should be
// equal on all nodes, and warnings the warnings about the HTTP port. access names the port's certificate. etcdExpiry
// returns when the node's client certificate for etcd expires.
func ConditionRoute(flags func() map[string]string, warnings func() []string, access server.AccessOptions, etcdExpiry func() time.Time) server.Route {
	started := time.Now()
	return server.Route{
		Path: "/v1/condition", Description: "the node's flags, open files and HTTP port warnings, for drm doctor",
		Answer: func(r *http.Request) (any, error) {
			if _, err := server.Query(r); err != nil {
				return nil, err
			}
			c := readCondition(flags(), warnings(), access)
			c.EtcdUntil, c.Uptime = etcdExpiry(), cluster.Duration(time.Since(started))
			return c, nil
		},
	}
}

// readCondition builds a condition with the process's open file count and the expiry of the port's certificate.
func readCondition(flags map[string]string, warnings []string, access server.AccessOptions) condition {
	c := condition{Flags: flags, Warnings: append([]string{}, warnings...)}
	files, _ := descriptors.Read() // after an error, no limit is reported
	c.Limit = files.Limit
	open, err := os.ReadDir("/proc/self/fd")
	c.Open = len(open)
	if errors.Is(err, syscall.EMFILE) {
		c.Open = c.Limit // no descriptor is left for reading the directory
	}
	if access.CertFile != "" {
		if own, err := certs.LoadPair(access.CertFile, access.KeyFile); err == nil {
			c.Until = own.Leaf.NotAfter
		}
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
