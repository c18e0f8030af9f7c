//go:build linux

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
)

// topicLayout says how events reach their subscribers.
type topicLayout int

const (
	ownTopics      topicLayout = iota // each subscriber has a topic
	filteredTopic                     // all share one, and each filters its own events
	broadcastTopic                    // all share one, and get every event
)

// subscriberStage is a stage whose resources are the signed webhooks of a service's customers, with default settings.
type subscriberStage struct {
	*stage
	hosts  subscriberHosts
	random *rand.Rand // has a fixed seed, so that all builds get the same events

	layout    topicLayout
	count     int // subscribers so far
	broken    int // this many of them fail, from the first on
	published int
}

// withSubscribers returns a part that calls measure with the given number of nodes, and adds a row for duplicates.
func withSubscribers(nodeCount int, measure func(context.Context, *subscriberStage) ([]row, error)) func(context.Context, *stage) ([]row, error) {
	return func(ctx context.Context, base *stage) ([]row, error) {
		s, caFile := &subscriberStage{stage: base, random: rand.New(rand.NewPCG(1, 1))}, filepath.Join(base.Dir, "subscribers.crt")
		defer s.hosts.close()
		if err := s.hosts.start(ctx, caFile); err != nil {
			return nil, err
		}
		s.Prepare = func(_ string, cmd *exec.Cmd) { cmd.Env = append(cmd.Env, "SSL_CERT_FILE="+caFile) }
		for i := range nodeCount {
			if _, err := s.Start(ctx, nodeID(i), "--ttl="+workloadTTL); err != nil {
				return nil, err
			}
		}
		rows, err := measure(ctx, s)
		if err != nil {
			return nil, fmt.Errorf("%w\n%s", err, s.Nodes()[0].Tail())
		}
		_, twice := s.hosts.countArrivals()
		return append(rows, valueRow("  duplicate deliveries", s.n, float64(twice), "").exactly(0)), nil
	}
}

func (s *subscriberStage) findTopic(i int) string {
	if s.layout == ownTopics {
		return topic(i)
	}
	return "all"
}

// putSubscribers creates or edits the webhooks from first to before end, and waits until all have started.
func (s *subscriberStage) putSubscribers(ctx context.Context, first, end int) (err error) {
	specs := map[string]string{}
	for i := first; i < end; i++ {
		url, filter := s.hosts.formatURL(i, "ok"), ""
		if i < s.broken {
			if url, err = s.hosts.makeBrokenURL(i); err != nil {
				return err
			}
		}
		if s.layout == filteredTopic {
			filter = fmt.Sprintf(`, "filter": "data.account == %d"`, i)
		}
		specs[cluster.ResourcePath(hookKey(i))] = fmt.Sprintf(
			`{"url": %q, "topics": [%q], "signing": {"keys": [{"secret": "whsec_%032d"}]}, "notify": {"topic": "ops"}%s}`, url, s.findTopic(i), i, filter)
	}
	if err := s.PutAll(ctx, specs); err != nil {
		return err
	}
	s.count = max(s.count, end)
	err = waitAtInterval(ctx, time.Second, "the webhooks' cursors", func() (bool, error) {
		cursors, err := s.listStateKeys(ctx, "/cursor")
		return len(cursors) >= s.count, err
	})
	if err != nil {
		return err
	}
	return s.awaitQuiet(ctx)
}

// listStateKeys returns the keys of the webhooks' state that contain part. Each begins with the id of its webhook.
func (s *subscriberStage) listStateKeys(ctx context.Context, part string) (keys []string, err error) {
	prefix := s.Prefix + "state/webhook/"
	answer, err := s.Client.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return nil, fmt.Errorf("list the webhooks' state: %w", err)
	}
	for _, kv := range answer.Kvs {
		if key := string(kv.Key[len(prefix):]); strings.Contains(key, part) {
			keys = append(keys, key)
		}
	}
	return keys, nil
}

// usage is what the nodes and etcd have used: CPU time in milliseconds, and the keys that etcd has put.
type usage struct{ cpu, etcdCPU, writes float64 }

// readUsage returns the usage since the start.
func (s *subscriberStage) readUsage(ctx context.Context) (usage, error) {
	etcd := s.b.etcdCPUTime()
	all := etcd
	for _, node := range s.Nodes() {
		all += sumCPUTime(node.Supervisor.PID)
	}
	writes, err := countEtcdPuts(ctx, s.Client.Endpoints()[0])
	return usage{cpu: all.Seconds() * 1000, etcdCPU: etcd.Seconds() * 1000, writes: writes}, err
}

// countEtcdPuts returns how many keys an etcd member has put. Its revision would count a transaction only once.
func countEtcdPuts(ctx context.Context, endpoint string) (n float64, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, endpoint+"/metrics", nil)
	if err != nil {
		return 0, err
	}
	response, err := publishClient.Do(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, fmt.Errorf("read etcd's metrics: %w", err)
	}
	_, value, _ := strings.Cut(string(text), "\netcd_mvcc_put_total ")
	if _, err := fmt.Sscan(value, &n); err != nil {
		return 0, fmt.Errorf("read etcd_mvcc_put_total: %w", err)
	}
	return n, nil
}

// awaitQuiet waits for three seconds in which the cluster hardly writes, and uses less than a third of a core.
func (s *subscriberStage) awaitQuiet(ctx context.Context) error {
	var last *usage
	return waitAtInterval(ctx, 3*time.Second, "an idle cluster", func() (bool, error) {
		now, err := s.readUsage(ctx)
		isQuiet := last != nil && now.writes-last.writes < 10 && now.cpu-last.cpu < 1000
		last = &now
		return isQuiet, err
	})
}

// eventSizes are the sizes of the events in kB, each equally often.
var eventSizes = []int{1, 1, 2, 2, 3, 5, 8, 20}

// makeEvent returns the next event, an order of subscriber i, as a CloudEvent.
func (s *subscriberStage) makeEvent(i int) object {
	const line = `{"sku":"sku-000001","name":"an ordinary product with its name","quantity":1,"price":12.5,"tax":true}`
	s.published++
	lines := strings.Repeat(","+line, eventSizes[s.published%len(eventSizes)]*1000/len(line))
	return object{
		"specversion": "1.0", "source": "shop", "type": "order.paid", "id": fmt.Sprintf("msg_%024d", s.published), "time": time.Now(),
		"data": json.RawMessage(fmt.Sprintf(`{"account":%d,"lines":[%s]}`, i, lines[1:])),
	}
}

// publishEvents publishes to a topic through the API of the node whose turn it is.
func (s *subscriberStage) publishEvents(ctx context.Context, turn int, topic string, batch ...object) error {
	node := s.Nodes()[turn%len(s.Nodes())]
	return postJSON(ctx, "http://"+node.Address+"/v1/events/"+topic, "application/cloudevents-batch+json", batch)
}

// runTraffic publishes rate events a second for random subscribers, without waiting for earlier ones. It returns the
// usage per event once the events of the healthy subscribers have arrived.
func (s *subscriberStage) runTraffic(ctx context.Context, rate, seconds int) (usage, error) {
	before, err := s.readUsage(ctx)
	if err != nil {
		return usage{}, err
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var publishing sync.WaitGroup
	defer publishing.Wait()
	expected, _ := s.hosts.countArrivals()
	err = callAtRate(rate*seconds, rate, func(turn int) error {
		i := s.random.IntN(s.count)
		if i >= s.broken {
			expected++
		}
		event := s.makeEvent(i)
		publishing.Go(func() {
			if err := s.publishEvents(ctx, turn, s.findTopic(i), event); err != nil {
				fail(err)
			}
		})
		return ctx.Err()
	})
	if err == nil {
		err = s.awaitArrivals(ctx, expected)
	}
	if err == nil {
		err = sleep(ctx, time.Second) // for the last responses, and the writes that follow them
	}
	if err != nil {
		return usage{}, cmp.Or(context.Cause(ctx), err)
	}
	if arrived, _ := s.hosts.countArrivals(); arrived != expected {
		return usage{}, fmt.Errorf("%d deliveries came instead of %d", arrived, expected)
	}
	after, err := s.readUsage(ctx)
	n := float64(rate * seconds)
	return usage{cpu: (after.cpu - before.cpu) / n, etcdCPU: (after.etcdCPU - before.etcdCPU) / n, writes: (after.writes - before.writes) / n}, err
}

// awaitArrivals waits until count deliveries have arrived since the start.
func (s *subscriberStage) awaitArrivals(ctx context.Context, count int) error {
	return waitFor(ctx, fmt.Sprint(count, " deliveries"), func() (bool, error) {
		arrived, _ := s.hosts.countArrivals()
		return arrived >= count, nil
	})
}
