package trim

import (
	"context"
	"encoding/json"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources/internal/natslog"
)

// warnOfUnrecordedConsumer logs the consumer of a removed webhook that only releases up to 0.5 have run. They don't
// record its name, and the default name may be that of another cluster's consumer.
func (t *trimmer) warnOfUnrecordedConsumer(ctx context.Context, k cluster.Key) error {
	found, err := t.store.Read(ctx, cluster.StatePath(k, "cursor"))
	var cursor struct {
		Source string `json:"source"`
	}
	if err == nil && json.Unmarshal(found[0].Value, &cursor) == nil && cursor.Source != "" {
		t.logger.Error("an older release may have left a JetStream consumer", "kind", k.Kind, "resource", k.ID, "stream", cursor.Source,
			"consumer", natslog.ConsumerFor(k.Kind, k.ID), "hint", "unless another cluster uses it, delete it with: nats consumer rm")
	}
	return err
}
