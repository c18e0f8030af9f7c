package diagnose

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// Healthcheck asks the node at the URL base whether it is alive, or ready, and prints its answer.
func Healthcheck(ctx context.Context, out io.Writer, base string, ready bool) error {
	path := "/livez"
	if ready {
		path = "/readyz"
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, base+path, nil)
	if err != nil {
		return fmt.Errorf("ask node: %w", err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return fmt.Errorf("ask node: %w", err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, 4096))
	if err != nil {
		return fmt.Errorf("ask node: %w", err)
	}
	text := strings.TrimSpace(string(body))
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("node is not well: %s: %s", response.Status, text)
	}
	_, err = fmt.Fprintln(out, text)
	return err
}
