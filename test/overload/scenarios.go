//go:build linux && e2e

package overload

import (
	"fmt"
	"maps"

	"github.com/drm-cluster/drm/internal/testing/provider"
)

const (
	// A slow service needs 10 s for one request of each account, which is twice their timeout.
	accounts, rate = 400, 40
	eventTopic     = "events"
)

// kind describes how the accounts of one sort of resource are specified, and which requests each of them needs.
type kind struct {
	name, resourceKind string
	service            provider.Service // gets one request from each account that starts, or for each event
	staysOpen, logsIn  bool
	newSpec            func(s *stage, id string) provider.Spec
}

var reconnect = provider.Spec{"initial": "500ms", "max": "2s"}

func addFields(spec, more provider.Spec) provider.Spec {
	maps.Copy(spec, more)
	return spec
}

var (
	websockets = &kind{"websockets", "websocket", provider.Handshakes, true, true, func(s *stage, id string) provider.Spec {
		return addFields(s.provider.Site.NewWebsocket(id, s.edition), provider.Spec{"handshake_timeout": s.findTimeout(), "reconnect": reconnect})
	}}
	streams = &kind{"streams", "http_poll", provider.Handshakes, true, true, func(s *stage, id string) provider.Spec {
		return addFields(s.provider.Site.NewAccount(id, "http", "/sse/"+id, s.edition), provider.Spec{"stream": "sse", "timeout": s.findTimeout(), "reconnect": reconnect})
	}}
	polls = &kind{"polls", "http_poll", provider.Handshakes, false, true, func(s *stage, id string) provider.Spec {
		return addFields(s.provider.Site.NewAccount(id, "http", "/poll/"+id, s.edition), provider.Spec{
			"interval": "1h", "splay": false, "timeout": s.findTimeout(), "backoff": provider.Spec{"max": "2s", "multiplier": 1},
		})
	}}
	redisStreams = &kind{"redis", "redis", provider.Handshakes, true, false, func(s *stage, id string) provider.Spec {
		return provider.Spec{
			"url": "redis://" + s.findRedis(), "password": redisPassword, "mode": "stream", "stream": provider.Spec{"key": fmt.Sprint(id, "-", s.edition)},
			"dial_timeout": s.findTimeout(), "reconnect": reconnect, "notify": provider.Spec{"topic": provider.NoticeTopic},
		}
	}}
	webhooks = &kind{"webhooks", "webhook", provider.Receiver, false, true, func(s *stage, id string) provider.Spec {
		return addFields(s.provider.Site.NewAccount(id, "http", "/hook/"+id, s.edition), provider.Spec{
			"topics": []string{eventTopic}, "start": "oldest", "timeout": s.findTimeout(), "connect_timeout": s.findTimeout(),
			"breaker": provider.Spec{"open_for": "2s"},
			"retry":   provider.Spec{"schedule": []string{"1s", "1s", "2s", "2s", "4s", "4s", "8s", "8s", "16s", "32s", "64s"}},
		})
	}}
)

// The things that can be slow, beside the provider's services.
const (
	slowEtcd provider.Service = "etcd"
	slowCPU  provider.Service = "cpu"
)

// scenario is one slow thing for one kind.
type scenario struct {
	slow    provider.Service
	kind    *kind
	sampled bool // it is played without -overload.all
}

func (s scenario) String() string { return fmt.Sprint(s.slow, "-", s.kind.name) }

// findTimeout returns the timeout of the accounts' requests.
func (s scenario) findTimeout() string {
	if s.slow == slowCPU { // a single handshake takes a second or two
		return "10s"
	}
	return "5s"
}

var scenarios = []scenario{
	{provider.Handshakes, websockets, true},
	{provider.Handshakes, streams, true},
	{provider.Handshakes, polls, false},
	{provider.Handshakes, redisStreams, true},
	{provider.Receiver, webhooks, true},
	{provider.Sink, websockets, true},
	{provider.Tokens, websockets, false},
	{provider.Tokens, streams, false},
	{provider.Tokens, polls, true},
	{provider.Tokens, webhooks, false},
	{slowEtcd, websockets, true},
	{slowEtcd, streams, false},
	{slowEtcd, polls, false},
	{slowEtcd, redisStreams, false},
	{slowEtcd, webhooks, false},
	{slowCPU, websockets, true},
	{slowCPU, streams, false},
	{slowCPU, polls, false},
	{slowCPU, redisStreams, false},
	{slowCPU, webhooks, false},
}
