//go:build e2e

package webhook

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/internal/testing/wait"
)

// A mirror returns from a power cut without its last messages, and fetches them again once its origin is back. The webhook
// says that it waits. It neither repeats the delivered message, nor loses the one that waits for a retry.
func TestMirrorThatCatchesUp(t *testing.T) {
	t.Parallel()
	s := newStreamFixture(t)
	var isRefusing atomic.Bool
	r := newReceiver(t, func(w http.ResponseWriter, req *http.Request) {
		if req.Header.Get("Webhook-Id") == "waiting" && isRefusing.Load() {
			w.WriteHeader(http.StatusConflict)
			return
		}
		s.recordPost(req)
	})
	mirror, err := s.js.CreateStream(s.ctx, jetstream.StreamConfig{Name: "COPY", Mirror: &jetstream.StreamSource{Name: "ORDERS"}})
	if err != nil {
		t.Fatal(err)
	}
	streams, saved := filepath.Join(s.nats.Options.StoreDir, "jetstream", "$G", "streams"), t.TempDir()
	whileStopped := func(change func() error) {
		s.nats.Stop()
		if err := change(); err != nil {
			t.Fatal(err)
		}
		s.nats.Start(t)
		s.js = s.nats.JetStream(t)
	}
	s.publish("kept")
	wait.Until(t, "the mirror has the message", func() bool {
		info, err := mirror.Info(s.ctx)
		return err == nil && info.State.LastSeq == 1
	})
	whileStopped(func() error { return os.CopyFS(saved+"/COPY", os.DirFS(streams+"/COPY")) })
	s.publish("delivered", "waiting")
	s.setSource(s.nats.URL, `"stream": "COPY"`)
	isRefusing.Store(true)
	fields := `, "start": "oldest", "retry": {"schedule": ["1s"` + strings.Repeat(`, "1s"`, 19) + `]}`
	end, _ := s.run(r.URL, fields)
	s.awaitPosts(2)
	const noConsumer = -1 // on the origin
	s.awaitLedger("one waiting", noConsumer, func(l ledger) bool { return len(l.entries[waitingDir]) == 1 && len(l.cursor.Flight) == 0 })
	end()
	whileStopped(func() error {
		return errors.Join(os.RemoveAll(streams+"/COPY"), os.Rename(saved+"/COPY", streams+"/COPY"), os.Rename(streams+"/ORDERS", saved+"/ORDERS"))
	})

	isRefusing.Store(false)
	s.run(r.URL, fields)
	const reason = "waiting for the mirror COPY"
	for !strings.Contains(fmt.Sprint(s.awaitState(stateFailing).Err), reason) { // the first run has reported the receiver
	}
	s.awaitLedger("the retry waits for the mirror", noConsumer, func(l ledger) bool {
		return strings.Contains(fmt.Sprint(l.entries[waitingDir]), reason)
	})
	whileStopped(func() error { return os.Rename(saved+"/ORDERS", streams+"/ORDERS") })
	s.publish("new")
	if posts := s.awaitPosts(2); fmt.Sprint(posts) != "map[delivered:1 kept:1 new:1 waiting:1]" || s.count.EventGaps() != 0 {
		t.Errorf("got %v and %d gaps; want each of the 4 messages once, and no gap", posts, s.count.EventGaps())
	}
}
