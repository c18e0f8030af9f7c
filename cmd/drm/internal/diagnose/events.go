package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/eventlog"
)

const (
	// The bytes of the sampledTopics longest topics are estimated, each from samplesPerTopic events. Monitoring may run
	// the doctor every minute, so it doesn't read the whole log.
	sampledTopics, samplesPerTopic = 100, 8
	// namedTopics is how many topics are named for their events, and how many for their bytes.
	namedTopics = 3
)

// topicSize is the size of one topic.
type topicSize struct {
	name          string
	events, bytes int
	sample        []string // the keys of random events
}

// checkEvents names the largest topics, which pay first when the event log's budget is short. A log at its budget is
// normal, and losses show as troubled resources.
func (d *doctor) checkEvents(ctx context.Context) {
	topics, total, err := d.countEvents(ctx)
	sampled := topics[:min(len(topics), sampledTopics)]
	if err == nil {
		err = d.estimateBytes(ctx, sampled)
	}
	if err != nil {
		d.addFinding("events", Unknown, "", "the event log can't be read: %v", err)
	}
	if err != nil || total == 0 {
		return
	}
	longest := slices.Clone(sampled[:min(len(sampled), namedTopics)])
	slices.SortStableFunc(sampled, func(a, b *topicSize) int { return b.bytes - a.bytes })
	var largest []string
	for i, t := range sampled {
		if i < namedTopics || slices.Contains(longest, t) {
			largest = append(largest, fmt.Sprintf("%s (%s, about %.1f MiB)", t.name, terminal.Count(t.events, "event"), float64(t.bytes)/(1<<20)))
		}
	}
	d.addFinding("events", OK, "", "the event log has %s in %s; the largest: %s",
		terminal.Count(total, "event"), terminal.Count(len(topics), "topic"), strings.Join(largest, ", "))
}

// countEvents returns the topics, the longest first, and the number of all events.
func (d *doctor) countEvents(ctx context.Context) (topics []*topicSize, total int, err error) {
	byName := map[string]*topicSize{}
	err = eventlog.List(ctx, d.store, []string{"*"}, func(e eventlog.Listed) error {
		t := byName[e.Topic]
		if t == nil {
			t = &topicSize{name: e.Topic}
			byName[e.Topic] = t
		}
		total++
		if t.events++; t.events <= samplesPerTopic {
			t.sample = append(t.sample, e.Path)
		} else if i := rand.IntN(t.events); i < samplesPerTopic {
			t.sample[i] = e.Path
		}
		return nil
	})
	return slices.SortedFunc(maps.Values(byName), func(a, b *topicSize) int {
		return cmp.Or(b.events-a.events, strings.Compare(a.name, b.name))
	}), total, err
}

func (d *doctor) estimateBytes(ctx context.Context, topics []*topicSize) error {
	for _, t := range topics {
		records, err := d.store.Read(ctx, t.sample...)
		if err != nil {
			return err
		}
		for _, r := range records {
			t.bytes += (len(r.Value) + eventlog.Overhead) * t.events / len(records)
		}
	}
	return nil
}
