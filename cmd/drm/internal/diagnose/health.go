package diagnose

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
)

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
