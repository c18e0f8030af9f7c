//go:build linux && e2e

package ageing

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/natstest"
	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/provider"
	"github.com/drm-cluster/drm/internal/testing/redistest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

const (
	prefix     = "/drm/"
	apiToken   = "mock-token-of-the-backend"
	streamName = "ORDERS" // in NATS and in Redis
)

// stage is the node and its servers. Its methods, except receiveEvent, are for the test's goroutine.
type stage struct {
	t            *testing.T
	etcd         *etcdtest.Cluster
	fleet        *fleet.Fleet
	node         *fleet.Node
	debugAddress string
	provider     *provider.Server
	receiver     *httptest.Server
	redis        *redistest.Server
	natsURL      string
	jetStream    jetstream.JetStream
	stream       jetstream.Stream

	webhooks map[string]*webhook // by ID; those that exist
	lastSeq  int                 // the number of the last event

	mu       sync.Mutex
	received map[string]map[int]bool // by webhook: the numbers of the events that its receiver has accepted
}

func startStage(t *testing.T, program string) *stage {
	nats := natstest.Start(t)
	s := &stage{
		t: t, etcd: etcdtest.Processes(t, 1), debugAddress: ports.Take(t, "127.0.0.1"), redis: redistest.Start(t),
		natsURL: nats.URL, jetStream: nats.JetStream(t), webhooks: map[string]*webhook{}, received: map[string]map[int]bool{},
	}
	s.stream = natstest.CreateStream(t, s.jetStream, streamName, "orders.>")
	_, err := s.stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "another-program"})
	must(t, err)
	s.redis.Do("XADD", streamName, "*", "seq", 1)
	s.provider, err = provider.Start(provider.Config{Period: time.Second})
	must(t, err)
	t.Cleanup(s.provider.Close)
	s.receiver = httptest.NewServer(http.HandlerFunc(s.receiveEvent))
	t.Cleanup(s.receiver.Close)
	s.fleet, err = fleet.New(fleet.Config{
		Program: program, Dir: t.ArtifactDir(), Client: etcdtest.Client(t, s.etcd.Endpoints()), Prefix: prefix,
		Flags:   []string{"--ttl=40s", "--log-level=info", "--debug-listen=" + s.debugAddress, fleet.WaitForEtcdFlag},
		Prepare: func(_ string, cmd *exec.Cmd) { cmd.Stdout = nil },
	})
	must(t, err)
	t.Cleanup(s.fleet.Close)
	accessFile := filepath.Join(t.TempDir(), "access")
	must(t, os.WriteFile(accessFile, []byte("backend read,put,publish "+apiToken+"\n"), 0o600))
	s.node, err = s.fleet.Start(t.Context(), "n", "--access-file="+accessFile)
	must(t, err)
	return s
}

// receiveEvent serves the requests of all webhooks, at /<fate>/<webhook>.
func (s *stage) receiveEvent(w http.ResponseWriter, r *http.Request) {
	name, id, _ := strings.Cut(r.URL.Path[1:], "/")
	var body struct{ Data payload }
	if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	if status := refusals[fate(name)]; status != 0 {
		w.WriteHeader(status)
		return
	}
	if fate(name) == slow && times.Sleep(r.Context(), slowLatency) != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.received[id] == nil {
		s.received[id] = map[int]bool{}
	}
	s.received[id][body.Data.Seq] = true
}

// setTrim changes the spec of trim/topics. It returns when no run has the previous spec any more.
func (s *stage) setTrim(spec provider.Spec) {
	must(s.t, s.fleet.Put(s.t.Context(), "resources/trim/topics", `{"paused": true}`))
	s.awaitNoKeys("claims/trim/")
	spec["every"], spec["grace"] = "1s", "1s"
	must(s.t, s.fleet.Put(s.t.Context(), "resources/trim/topics", s.encodeJSON(spec)))
	s.awaitKey("claims/trim/")
}

// restartEtcd kills etcd and starts it again, which also restarts the TTL of every lease.
func (s *stage) restartEtcd() {
	m := s.etcd.Members[0]
	m.Kill()
	m.Restart()
	m.WaitReady()
}

// listKeys returns etcd's keys below a path.
func (s *stage) listKeys(below string) (keys []string) {
	answer, err := s.fleet.Client.Get(s.t.Context(), prefix+below, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	must(s.t, err)
	for _, kv := range answer.Kvs {
		keys = append(keys, strings.TrimPrefix(string(kv.Key), prefix))
	}
	return keys
}

func (s *stage) awaitKey(below string) {
	s.t.Helper()
	wait.Until(s.t, "a key below "+below, func() bool { return len(s.listKeys(below)) > 0 })
}

func (s *stage) awaitNoKeys(below string) {
	s.t.Helper()
	wait.UntilState(s.t, "no key below "+below, func() (bool, string) {
		keys := s.listKeys(below)
		return len(keys) == 0, summarizeNames(keys)
	})
}

// sendRequest sends an HTTP request to an address and path, and repeats it while the node answers 503.
func (s *stage) sendRequest(method, target, contentType, body string) (status int, answer []byte) {
	wait.UntilState(s.t, method+" "+target, func() (bool, string) {
		request, err := http.NewRequestWithContext(s.t.Context(), method, "http://"+target, strings.NewReader(body))
		must(s.t, err)
		request.Header.Set("Content-Type", contentType)
		request.Header.Set("Authorization", "Bearer "+apiToken)
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return false, err.Error()
		}
		defer response.Body.Close()
		status = response.StatusCode
		answer, err = io.ReadAll(response.Body)
		return err == nil && status != http.StatusServiceUnavailable, string(answer)
	})
	return status, answer
}

func (s *stage) encodeJSON(value any) string {
	text, err := json.Marshal(value)
	must(s.t, err)
	return string(text)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
