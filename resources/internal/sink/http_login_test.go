package sink

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/logintest"
)

// The first token gets a 401, the second an error with the status 200, and the third the same within the limit on
// logins.
func TestHTTPRenewsItsSession(t *testing.T) {
	r := receive(t, func(_ int, w http.ResponseWriter, r *http.Request) {
		token := r.URL.Query().Get("t")
		if token == "session-1" {
			w.WriteHeader(http.StatusUnauthorized)
		}
		fmt.Fprintf(w, `{"ok": %t}`, token == "session-4" && r.Header.Get("Proof") == "SESAME "+r.URL.Query().Get("at"))
	})
	s := openHTTP(t, r.URL+"/?t=${token}&at=${request.time.UnixNano()}", `, "success": "data.ok",
		"secrets": {"k": "sesame"}, "headers": {"Proof": "${upper(secret.k)} ${time.UnixNano()}"}`+logintest.Start(t), ignore)
	for range 3 {
		if err := s.target.send(t.Context(), sampleMessages(1)); err == nil || !strings.Contains(err.Error(), "success is false") {
			t.Fatalf("got %v; want that success is false", err)
		}
	}
	s.retryNow()
	if err := s.target.send(t.Context(), sampleMessages(1)); err != nil {
		t.Errorf("after the operator's retry: %v; want a delivery with the fourth token", err)
	}
}
