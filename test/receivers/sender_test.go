//go:build linux && e2e

package receivers

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/resources/webhook"
)

// object is a JSON object in a spec.
type object = map[string]any

// sender is the drm node that all set-ups share, with its etcd.
type sender struct {
	fleet *fleet.Fleet
	node  *fleet.Node
	apiMu sync.Mutex // serializes requests for deliveries: the node answers 429 to too many concurrent ones
}

func startSender(t *testing.T) *sender {
	t.Helper()
	program, err := fleet.Build(t.TempDir(), long.RaceFlags()...)
	if err != nil {
		t.Fatal(err)
	}
	f, err := fleet.New(fleet.Config{
		Program: program, Dir: t.TempDir(), Client: etcdtest.Client(t, etcdtest.Start(t).Endpoints()), Prefix: "/drm/",
		Flags: []string{"--ttl=1h", "--log-level=info", fleet.WaitForEtcdFlag},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)
	ctx, cancel := context.WithTimeout(t.Context(), long.Timeout())
	defer cancel()
	node, err := f.Start(ctx, "n1")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if log := node.Log(); strings.Contains(log, "DATA RACE") || strings.Contains(log, "panic:") {
			t.Errorf("log of the node:\n%s", log)
		} else if t.Failed() {
			t.Logf("end of the log of the node:\n%s", node.Tail())
		}
	})
	return &sender{fleet: f, node: node}
}

func (s *sender) putResource(t *testing.T, kind, id string, spec object) {
	t.Helper()
	text, err := json.Marshal(spec)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.fleet.Put(t.Context(), "resources/"+kind+"/"+id, string(text)); err != nil {
		t.Fatal(err)
	}
}

func (s *sender) getDeliveries(t *testing.T, id string) webhook.Deliveries {
	t.Helper()
	s.apiMu.Lock()
	defer s.apiMu.Unlock()
	var d webhook.Deliveries
	if err := s.node.Get(t.Context(), "/v1/resources/webhook/"+id+"/deliveries", &d); err != nil {
		t.Fatal(err)
	}
	return d
}

// describeDeliveries summarizes a webhook's delivery records for a failure message.
func describeDeliveries(d webhook.Deliveries) string {
	text := fmt.Sprintf("unsettled events: %v", d.Counts)
	if d.Backlog != nil {
		text += fmt.Sprintf(", backlog: %d", *d.Backlog)
	}
	if len(d.Events) > 0 {
		text += fmt.Sprintf(", first: %+v", d.Events[0])
	}
	return text
}
