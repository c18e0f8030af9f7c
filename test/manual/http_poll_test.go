package manual

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/long"
)

// All of more than 1,000 issues arrive, and later polls request only the updates. GitHub pages long lists by the
// parameter "after" in its Link header, and "since" may exclude the very second that it names. Its times are whole
// seconds, so an issue can change while updated_at stays.
func TestGitHub(t *testing.T) {
	long.SkipUnlessLong(t)
	const existing, pullRequest = 1150, 1
	var newest atomic.Int64
	newest.Store(existing)
	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer "+secret {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		q, issues := r.URL.Query(), []map[string]any{}
		since, err := time.Parse(time.RFC3339, q.Get("since"))
		if err == nil {
			newest.Store(existing + 1) // updated in the same second as the one before
		}
		n, err := strconv.ParseInt(q.Get("after"), 10, 64)
		if err != nil {
			n = newest.Load()
		}
		for ; n > 0 && min(n, existing) > since.Unix(); n-- {
			if len(issues) == 100 {
				q.Set("after", fmt.Sprint(n))
				w.Header().Set("Link", `<http://`+r.Host+`/repositories/1/issues?`+q.Encode()+`>; rel="next"`)
				break
			}
			issue := map[string]any{"id": 1<<53 + n, "number": n, "updated_at": time.Unix(min(n, existing), 0).UTC()}
			if n == existing && !since.IsZero() {
				issue["state"] = "closed"
			}
			if n == pullRequest {
				issue["pull_request"] = struct{}{}
			}
			issues = append(issues, issue)
		}
		_ = json.NewEncoder(w).Encode(issues)
	}))
	t.Cleanup(site.Close)
	w := startCluster(t, "http_poll/github.json", "https://api.github.com", site.URL, `"1m"`, `"1s"`)
	expect := func(n int64, state any) {
		event, _ := w.nextEvent()
		if data, _ := event["data"].(map[string]any); data["number"] != float64(n) || data["state"] != state {
			t.Fatalf("received %v; want issue %d with the state %v", event, n, state)
		}
	}
	for n := int64(existing); n > pullRequest; n-- {
		expect(n, nil)
	}
	expect(existing+1, nil)
	expect(existing, "closed")
}
