//go:build linux

package conservation

import (
	"cmp"
	"path"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/eventlog"
)

// eventMaxSize is the size limit of an event, in bytes.
const eventMaxSize = eventlog.MaxBytes

const (
	deadLetterTopic = "dead"
	noticeTopic     = "notices"
)

// topic reads those of drm's topics from etcd that begin with name. It is the event sink, and also receives dead
// letters and notices.
type topic struct {
	stage   *stage
	name    string
	lastRev int64
}

func startEventSink(s *stage) sink { return &topic{stage: s, name: "out"} }

func (t *topic) makeSpec(id string) object {
	return object{"type": "event", "topic": t.name + "." + id}
}

func (t *topic) readEvents() (read []rawEvent) {
	response := t.stage.readKeys("topics/"+t.name, clientv3.WithMinModRev(t.lastRev+1))
	t.lastRev = response.Header.Revision
	slices.SortStableFunc(response.Kvs, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.ModRevision, b.ModRevision) })
	for _, kv := range response.Kvs {
		read = append(read, rawEvent{path.Base(path.Dir(string(kv.Key))), kv.Value})
	}
	return read
}
