//go:build linux && e2e

package isolation

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/drm-cluster/drm/internal/testing/provider"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// playReusedID gives the ID of a webhook to another account while event 1 waits. The new filter excludes that event,
// fails on event 2, and selects event 3. The ordering is strict, so event 3 arrives after the others are settled.
func (s *stage) playReusedID() {
	var hasRefused, hasOwn atomic.Bool
	s.treat = func(service provider.Service, id string, w http.ResponseWriter, r *http.Request) bool {
		if service == provider.Tokens {
			return false
		}
		switch body, _ := io.ReadAll(r.Body); {
		case !isHealthy(id):
			hasRefused.Store(true)
			w.WriteHeader(http.StatusServiceUnavailable)
		case strings.Contains(string(body), `"seq":3`):
			hasOwn.Store(true)
		default:
			s.t.Errorf("want only the event that the spec selects, got %s", body)
		}
		return true
	}
	at := s.startSite(0)
	put := func(account, filter string) {
		spec := s.kind.newSpec(s, at, account)
		text, err := json.Marshal(addFields(spec, provider.Spec{"filter": filter, "ordering": "strict", "dead_letter": provider.Spec{"url": spec["url"]}}))
		must(s.t, err)
		s.putSpecs(s.kind.resourceKind, map[string]string{"reused": string(text)})
	}
	put(neighbour+"1", "true")
	s.offerMessage()
	wait.Until(s.t, "a refused attempt", hasRefused.Load)
	put(healthy+"1", "data.seq == 2 ? data.account.id == 1 : data.seq == 3")
	s.offerMessage()
	s.offerMessage()
	wait.Until(s.t, "the event of the new account", hasOwn.Load)
}
