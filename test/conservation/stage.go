//go:build linux

package conservation

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
)

var timeoutFlag = flag.Duration("conservation.timeout", long.Timeout(),
	"how long to wait for each thing that must eventually happen; shorten it to see a known failure sooner")

// stage is the cluster, the sources and the sinks on which one fault is played. It begins with one node, so that only
// the fault moves a resource. Its methods are for the test's goroutine, unless they say otherwise.
type stage struct {
	t     *testing.T
	fault *fault
	feeds []*feed // those that the methods act on; a fault may narrow them for a while

	founders []*feed          // see fault.hasFounders; they are the first of feeds
	byKey    map[string]*feed // all feeds

	etcd    *etcdtest.Server
	fleet   *fleet.Fleet
	node    *fleet.Node // the holder of all feeds
	spares  []*fleet.Node
	sinkDir string
	stdout  *stdoutSink

	web                  *webServer // serves websockets, event streams and polls
	redis                *redisSource
	sinks                map[*sinkType]sink
	deadLetters, notices *topic
}

// startStage starts the servers and a node, and creates a feed for each pair.
func startStage(t *testing.T, program string, fault *fault, pairs []pair) *stage {
	s := &stage{
		t: t, fault: fault, etcd: etcdtest.Start(t), sinkDir: filepath.Join(t.TempDir(), "sink"),
		web: startWebServer(t, nil), redis: startRedisSource(t), sinks: map[*sinkType]sink{}, byKey: map[string]*feed{},
		stdout: &stdoutSink{t: t, unread: map[int][]byte{}},
	}
	s.deadLetters, s.notices = &topic{stage: s, name: deadLetterTopic}, &topic{stage: s, name: noticeTopic}
	must(t, os.Mkdir(s.sinkDir, 0o755))
	if fault.hasFounders {
		for _, p := range pairs {
			s.founders = append(s.founders, s.addFeed(p, "founder-"+p.String()))
		}
	}
	for _, p := range pairs {
		s.addFeed(p, p.String())
	}
	var err error
	s.fleet, err = fleet.New(fleet.Config{
		Program: program, Dir: t.ArtifactDir(), Client: etcdtest.Client(t, s.etcd.Endpoints()), Prefix: "/drm/", Prepare: s.stdout.attachNode,
		Flags: []string{
			"--ttl=" + cmp.Or(fault.ttl, "1h"), "--resource-metrics=*/*",
			"--log-level=info", fleet.WaitForEtcdFlag,
		},
	})
	must(t, err)
	t.Cleanup(s.fleet.Close)
	s.node = s.startNode("first")
	s.startPublishers()
	if fault.hasFounders {
		s.startFounders()
	}
	s.putSpecs(nil)
	return s
}

func (s *stage) addFeed(p pair, id string) *feed {
	if s.sinks[p.sink] == nil {
		s.sinks[p.sink] = p.sink.start(s)
	}
	f := newFeed(p, id, s.sinks[p.sink], s.fault.rules)
	p.source.open(s, f)
	if s.fault.adjustSpec != nil {
		s.fault.adjustSpec(f)
	}
	s.feeds, s.byKey[f.key()] = append(s.feeds, f), f
	return f
}

// findMount returns the link through which a node reaches s.sinkDir.
func (s *stage) findMount(node string) string { return s.sinkDir + "-of-" + node }

func (s *stage) startNode(id string) *fleet.Node {
	must(s.t, os.Symlink(s.sinkDir, s.findMount(id)))
	flags := []string{"--sink-dir=" + s.findMount(id)}
	if !s.fault.balances {
		flags = append(flags, "--balance=off")
	}
	n, err := s.fleet.Start(newTimeoutContext(s.t), id, flags...)
	must(s.t, err)
	return n
}

// putSpecs adds fields to the spec of each feed, and writes the specs to etcd.
func (s *stage) putSpecs(fields object) {
	specs := map[string]string{}
	for _, f := range s.feeds {
		f.set(fields)
		specs["resources/"+f.key()] = encodeJSON(f.spec)
	}
	must(s.t, s.fleet.PutAll(newTimeoutContext(s.t), specs))
}

// readKeys returns the keys in etcd that begin with path, which is relative to the cluster's prefix.
func (s *stage) readKeys(path string, options ...clientv3.OpOption) *clientv3.GetResponse {
	response, err := s.fleet.Client.Get(newTimeoutContext(s.t), s.fleet.Prefix+path, append(options, clientv3.WithPrefix())...)
	must(s.t, err)
	return response
}

// post sends a request to the holder's HTTP API, and returns an error unless it succeeds.
func (s *stage) post(path string, body object) error {
	request, err := http.NewRequestWithContext(newTimeoutContext(s.t), http.MethodPost, "http://"+s.node.Address+path, strings.NewReader(encodeJSON(body)))
	must(s.t, err)
	response, err := http.DefaultClient.Do(request)
	must(s.t, err)
	defer response.Body.Close()
	if response.StatusCode/100 != 2 {
		return fmt.Errorf("POST %s: want success, got %s", path, response.Status)
	}
	return nil
}

// readStatuses updates the status of each feed from the holder's HTTP API.
func (s *stage) readStatuses() {
	var list struct{ Items []status }
	must(s.t, s.node.Get(s.t.Context(), "/v1/resources", &list))
	for _, f := range s.feeds {
		for _, r := range list.Items {
			if r.ID == f.id {
				f.record.status = r
			}
		}
	}
}

// readMetrics returns the sums of the metrics of all running nodes.
func (s *stage) readMetrics() metrics {
	sums := metrics{}
	for _, n := range s.fleet.Nodes() {
		if n.Worker.Running() {
			series, err := n.Metrics(s.t.Context())
			must(s.t, err)
			for name, value := range series {
				sums[name] += int(value)
			}
		}
	}
	return sums
}

// metrics has the value of each series.
type metrics map[string]int

func (m metrics) countDropped(kind string, reasons ...string) (sum int) {
	for _, reason := range reasons {
		sum += m[fmt.Sprintf("drm_messages_dropped_total{kind=%q,reason=%q}", kind, reason)]
	}
	return sum
}

func (m metrics) countReceived(f *feed) int {
	return m[fmt.Sprintf("drm_resource_messages_total{kind=%q,resource=%q}", f.source.kind, f.id)]
}

// readSinks adds the events that the sinks have accepted to the feeds' records.
func (s *stage) readSinks() {
	for _, k := range s.sinks {
		s.recordEvents(k, (*feed).recordDelivery)
	}
}

// recordEvents passes each new event of a sink to record, with the feed that the event names as its source.
func (s *stage) recordEvents(from sink, record func(*feed, cloudEvent) error) {
	for _, raw := range from.readEvents() {
		e, text := cloudEvent{destination: raw.destination, text: raw.text}, raw.text
		err := json.Unmarshal(text, &e)
		f := s.byKey[strings.TrimPrefix(e.Source, "drm/")]
		if err != nil || f == nil {
			s.t.Fatalf("want a CloudEvent of one of the feeds, got %.500s (%v)", text, err)
		}
		if err := record(f, e); err != nil {
			s.t.Fatalf("%v in %.500s", err, text)
		}
	}
}

// newTimeoutContext returns the context for a request to a healthy server. -conservation.timeout doesn't shorten it.
func newTimeoutContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), long.Timeout())
	t.Cleanup(cancel)
	return ctx
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
