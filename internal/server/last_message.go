package server

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/rates"
)

// LastMessage is when a resource had its last message. Only its holder knows that.
type LastMessage struct {
	At      time.Time `json:"last_message,omitzero"`
	Unknown string    `json:"last_message_error,omitempty"` // why the holder could not be asked
	None    bool      `json:"-"`                            // the kind has messages, but this run has had none
}

// ReadLastMessages asks the holders of resources concurrently. It waits only about a second, so that a lost node hardly
// delays a listing.
func ReadLastMessages(ctx context.Context, c *Caller, resources []cluster.ResourceInfo) map[cluster.Key]LastMessage {
	ctx, cancel := context.WithTimeout(ctx, time.Second+time.Duration(len(resources))*50*time.Microsecond)
	defer cancel()
	holders, keys := map[string]cluster.Node{}, map[string][]cluster.Key{}
	for _, r := range resources {
		holders[r.Holder], keys[r.Holder] = holderNode(r), append(keys[r.Holder], r.Key)
	}
	var mu sync.Mutex
	all := map[cluster.Key]LastMessage{}
	CallEach(ctx, slices.Collect(maps.Values(holders)), func(ctx context.Context, _ int, n cluster.Node) {
		var answer rates.Told
		err := c.Read(ctx, n, "/v1/rates?limit="+strconv.Itoa(maxRates), "", &answer)
		times := map[string]time.Time{}
		for _, r := range answer.Resources {
			times[r.Resource] = r.LastMessage
		}
		mu.Lock()
		defer mu.Unlock()
		for _, key := range keys[n.ID] {
			at := times[key.String()]
			all[key] = LastMessage{At: at, None: at.IsZero() && slices.Contains(answer.MessageKinds, key.Kind)}
			if err != nil {
				all[key] = LastMessage{Unknown: err.Error()}
			}
		}
	})
	return all
}
