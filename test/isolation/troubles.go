//go:build linux && e2e

package isolation

import (
	"net/http"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/testing/provider"
)

// trouble is what is wrong with the neighbours.
type trouble struct {
	name  string
	kinds []*kind
	// respond, if set, serves the neighbours' requests for service.
	service provider.Service
	respond http.HandlerFunc
	// edit, if set, changes the spec of a neighbour.
	edit func(provider.Spec)
	// excuse is the delay that the manual states for this trouble on the same host.
	excuse time.Duration
}

var (
	httpKinds = []*kind{websockets, streams, polls, webhooks}
	feedKinds = []*kind{websockets, streams, polls, exports, redisStreams}
)

var troubles = []*trouble{
	{name: "hanging_request", kinds: httpKinds, service: provider.Handshakes, respond: hang},
	{name: "hanging_login", kinds: httpKinds, service: provider.Tokens, respond: hang},
	{name: "hanging_sink", kinds: feedKinds, service: provider.Sink, respond: hang},
	{name: "hanging_body", kinds: []*kind{streams, polls, exports, webhooks}, service: provider.Handshakes, respond: hangInBody},
	{name: "hanging_greeting", kinds: []*kind{websockets}, edit: func(spec provider.Spec) {
		spec["handshake"] = []provider.Spec{{"expect": "data.type == 'ready'", "timeout": spec["handshake_timeout"]}}
	}},
	{name: "hanging_tls", kinds: []*kind{redisStreams}, edit: func(spec provider.Spec) { // Redis waits for the rest of a command
		spec["url"] = strings.Replace(spec["url"].(string), "redis:", "rediss:", 1)
	}},
	{name: "refused_request", kinds: httpKinds, service: provider.Handshakes, respond: refuseWith(http.StatusUnauthorized)},
	{name: "refused_login", kinds: httpKinds, service: provider.Tokens, respond: refuseWith(http.StatusUnauthorized)},
	{name: "refused_password", kinds: []*kind{redisStreams}, edit: func(spec provider.Spec) { spec["password"] = "mock-outdated" }},
	{name: "refusing_sink", kinds: feedKinds, service: provider.Sink, respond: refuseWith(http.StatusForbidden)},
	{name: "failing_request", kinds: httpKinds, service: provider.Handshakes, respond: refuseWith(http.StatusBadGateway)},
	// Until the server has served another account, these refusals look like a limit on the node's address.
	{name: "throttled", kinds: httpKinds, service: provider.Handshakes, respond: throttle, excuse: 30 * time.Second},
}

func hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

// hangInBody announces a huge response, and sends none of it.
func hangInBody(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Length", "10000000")
	_ = http.NewResponseController(w).Flush()
	hang(w, r)
}

func refuseWith(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }
}

func throttle(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Retry-After", "86400")
	w.WriteHeader(http.StatusTooManyRequests)
}

// scenario is one trouble for one kind.
type scenario struct {
	*trouble
	kind     *kind
	sameHost bool
}

func (s scenario) String() string {
	return s.name + "-" + s.kind.name + map[bool]string{true: "-same_host", false: "-other_host"}[s.sameHost]
}

func listScenarios() (all []scenario) {
	for _, t := range troubles {
		for _, k := range t.kinds {
			all = append(all, scenario{trouble: t, kind: k, sameHost: true}, scenario{trouble: t, kind: k})
		}
	}
	return all
}
