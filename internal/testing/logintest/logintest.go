// Package logintest runs a token endpoint, for tests of what the kinds do when a session ends.
package logintest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
)

// Start starts an endpoint that issues session-1, session-2 and so on, until the test ends. It returns the member
// "auth" of a spec that logs in there and sends the token in no header, with a comma before it.
func Start(t testing.TB) string {
	t.Helper()
	var issued atomic.Int64
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintf(w, `{"access_token": "session-%d"}`, issued.Add(1))
	}))
	t.Cleanup(s.Close)
	return fmt.Sprintf(`, "auth": {"type": "oauth2_client_credentials", "token_url": %q, "client_id": "a", "client_secret": "b", "header": ""}`, s.URL)
}
