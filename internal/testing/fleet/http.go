//go:build linux

package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/testing/wait"
)

// requestTimeout bounds a request to a node's HTTP server, including retries. It is generous, because the machine may
// be busy.
const requestTimeout = 3 * time.Minute

// Get requests a path from the node's HTTP server, and decodes the JSON response into answer.
func (n *Node) Get(ctx context.Context, path string, answer any) error {
	body, err := n.getWithRetry(ctx, path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(body, answer); err != nil {
		return fmt.Errorf("decode response of node %s to %s: %w\n%s", n.ID, path, err, body)
	}
	return nil
}

// Metrics returns the node's metrics, keyed by series in the exposition format: name{label="value"}.
func (n *Node) Metrics(ctx context.Context) (map[string]float64, error) {
	body, err := n.getWithRetry(ctx, "/metrics")
	if err != nil {
		return nil, err
	}
	series := map[string]float64{}
	for line := range strings.Lines(string(body)) {
		name, value, ok := strings.CutLast(strings.TrimSpace(line), " ")
		if !ok || strings.HasPrefix(line, "#") {
			continue
		}
		series[name], err = strconv.ParseFloat(value, 64)
		if err != nil {
			return nil, fmt.Errorf("read metrics of node %s: %w", n.ID, err)
		}
	}
	return series, nil
}

// getWithRetry returns the response body for path. It retries while the node is overloaded.
func (n *Node) getWithRetry(ctx context.Context, path string) (body []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var status int
	wait.Poll(ctx, func() bool {
		body, status, err = n.getOnce(ctx, path)
		// The server closes the connection when a response takes too long.
		return status != http.StatusServiceUnavailable && !errors.Is(err, io.EOF)
	})
	switch {
	case err != nil:
		return nil, fmt.Errorf("request to node %s: %w", n.ID, err)
	case status != http.StatusOK:
		return nil, fmt.Errorf("request to node %s for %s: %d\n%s", n.ID, path, status, body)
	}
	return body, nil
}

func (n *Node) getOnce(ctx context.Context, path string) (body []byte, status int, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.Address+path, nil)
	if err != nil {
		return nil, 0, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, 0, err
	}
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	return body, response.StatusCode, err
}
