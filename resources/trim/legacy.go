package trim

import (
	"context"
	"encoding/json"
	"reflect"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources/internal/natslog"
)

// warnOfUnrecordedConsumer logs the consumer of a removed webhook that only releases up to 0.5 have run. They don't
// record its name, and the default name may be that of another cluster's consumer.
func (t *trimmer) warnOfUnrecordedConsumer(ctx context.Context, k cluster.Key) error {
	found, err := t.env.Etcd.Read(ctx, cluster.StatePath(k, "cursor"))
	var cursor struct {
		Source string `json:"source"`
	}
	if err == nil && json.Unmarshal(found[0].Value, &cursor) == nil && cursor.Source != "" {
		t.env.Log.Error("an older release may have left a JetStream consumer", "kind", k.Kind, "resource", k.ID, "stream", cursor.Source,
			"consumer", natslog.ConsumerFor(k.Kind, k.ID), "hint", "unless another cluster uses it, delete it with: nats consumer rm")
	}
	return err
}

// isOldDefault reports whether raw is the spec with which releases up to 0.7 create the resource, so that no user has
// chosen its max_events. A pause adds a member, and may reorder the others.
func isOldDefault(raw []byte) bool {
	var members map[string]any
	_ = json.Unmarshal(raw, &members) // parseSpec reports the error
	delete(members, "paused")
	return reflect.DeepEqual(members, map[string]any{"retention": "24h", "max_retention": "168h", "max_events": 100_000.0})
}
