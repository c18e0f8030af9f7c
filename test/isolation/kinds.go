//go:build linux && e2e

package isolation

import (
	"fmt"
	"maps"
	"time"

	"github.com/drm-cluster/drm/internal/testing/provider"
)

const (
	// period is the time between two messages of a websocket, an event stream or a poll.
	period        = 2 * time.Second
	eventTopic    = "events"
	redisPassword = "mock-password"
)

// kind describes how the accounts of one sort of resource are specified.
type kind struct {
	name, resourceKind string
	needsProcesses     bool
	newSpec            func(s *stage, at *site, id string) provider.Spec
}

var reconnect = provider.Spec{"initial": "500ms", "max": "2s"}

func addFields(spec, more provider.Spec) provider.Spec {
	maps.Copy(spec, more)
	return spec
}

var (
	websockets = &kind{"websockets", "websocket", false, func(s *stage, at *site, id string) provider.Spec {
		return addFields(at.provider.Site.NewWebsocket(id, 1), provider.Spec{
			"handshake_timeout": s.timeout.String(), "reconnect": reconnect, "sink": s.newSink(at, id),
		})
	}}
	streams = &kind{"streams", "http_poll", false, func(s *stage, at *site, id string) provider.Spec {
		return addFields(at.provider.Site.NewAccount(id, "http", "/sse/"+id, 1), provider.Spec{
			"stream": "sse", "timeout": s.timeout.String(), "reconnect": reconnect, "sink": s.newSink(at, id),
		})
	}}
	polls     = &kind{"polls", "http_poll", false, func(s *stage, at *site, id string) provider.Spec { return s.newPoll(at, id, 0) }}
	longPolls = &kind{"long_polls", "http_poll", false, func(s *stage, at *site, id string) provider.Spec {
		return addFields(s.newPoll(at, id, 0), provider.Spec{"interval": "100ms", "min_interval": "100ms"})
	}}
	exports = &kind{"exports", "http_poll", false, func(s *stage, at *site, id string) provider.Spec {
		if isHealthy(id) {
			return s.newPoll(at, id, 1100<<10)
		}
		return s.newPoll(at, id, 7<<20)
	}}
	redisStreams = &kind{"redis", "redis", true, func(s *stage, at *site, id string) provider.Spec {
		return provider.Spec{
			"url": "redis://account@" + at.redis, "password": redisPassword, "mode": "stream", "stream": provider.Spec{"key": eventTopic, "start": "0"},
			"dial_timeout": s.timeout.String(), "reconnect": reconnect, "sink": s.newSink(at, id),
		}
	}}
	webhooks = &kind{"webhooks", "webhook", true, func(s *stage, at *site, id string) provider.Spec {
		return addFields(at.provider.Site.NewAccount(id, "http", "/hook/"+id, 1), provider.Spec{
			"topics": []string{eventTopic}, "start": "oldest", "timeout": s.timeout.String(), "connect_timeout": s.timeout.String(),
			"breaker": provider.Spec{"open_for": "2s"}, "retry": provider.Spec{"schedule": []string{"1s", "2s", "4s", "8s", "16s", "32s"}},
		})
	}}
)

// newPoll returns the spec of a poll whose responses have about the given size.
func (s *stage) newPoll(at *site, id string, size int) provider.Spec {
	return addFields(at.provider.Site.NewAccount(id, "http", fmt.Sprintf("/poll/%s?size=%d", id, size), 1), provider.Spec{
		"interval": period.String(), "jitter": 0, "timeout": s.timeout.String(),
		"backoff": provider.Spec{"max": "2s"}, "transform": "{seq: data.seq}", "sink": s.newSink(at, id),
	})
}

func (s *stage) newSink(at *site, id string) provider.Spec {
	return addFields(at.platform.Site.NewEndpoint("http", "/sink/"+id), provider.Spec{"type": "http", "timeout": s.timeout.String()})
}
