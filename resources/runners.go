package resources

import (
	"cmp"
	"maps"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/httppoll"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/redis"
	"github.com/drm-cluster/drm/resources/source"
	"github.com/drm-cluster/drm/resources/trim"
	"github.com/drm-cluster/drm/resources/webhook"
	"github.com/drm-cluster/drm/resources/websocket"
)

// newRunners returns the runner of each built-in kind.
func newRunners(env *kindenv.Env) map[string]cluster.Runner {
	all := map[string]cluster.Runner{
		httppoll.Kind: httppoll.New(env), redis.Kind: redis.New(env), trim.Kind: trim.New(env), webhook.Kind: webhook.New(env),
		websocket.Kind: websocket.New(env),
	}
	all[source.Kind] = source.New(env, maps.Clone(all))
	return all
}

// webhookOrigin returns the cluster's name for receivers that allow senders by origin. It is derived from the key
// prefix, so it is the same on every node, and has the form of a host name.
func webhookOrigin(store *lease.Store) string {
	if store == nil {
		return "drm"
	}
	return cmp.Or(strings.ReplaceAll(strings.Trim(store.Prefix(), "/"), "/", "."), "drm")
}
