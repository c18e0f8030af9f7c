//go:build linux && e2e

package conservation

import (
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/events"
)

// eventMaxSize is the size limit of an event, in bytes.
const eventMaxSize = events.MaxBytes

const (
	deadLetterTopic = "dead"
	noticeTopic     = "notices"
)

// topic reads one of drm's topics from etcd. It is the event sink, and also receives dead letters and notices.
type topic struct {
	stage   *stage
	name    string
	lastRev int64
}

func startEventSink(s *stage) sink { return &topic{stage: s, name: "out"} }

func (t *topic) makeSpec(string) object { return object{"type": "event", "topic": t.name} }

func (t *topic) readEvents() (values [][]byte) {
	response := t.stage.readKeys("topics/"+t.name+"/", clientv3.WithMinModRev(t.lastRev+1))
	t.lastRev = response.Header.Revision
	for _, kv := range response.Kvs {
		values = append(values, kv.Value)
	}
	return values
}
