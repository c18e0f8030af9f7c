package drmtest_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
)

func newEvent(topic, id, data string) events.Event {
	e := events.Event{Topic: topic, Data: []byte(data)}
	e.SetID(id)
	return e
}

// expectEvents checks the events of a topic, each written as topic/id=data.
func expectEvents(t *testing.T, c *drmtest.Cluster, topic string, want ...string) {
	t.Helper()
	var got []string
	for _, e := range c.Events(topic) {
		got = append(got, e.Topic+"/"+e.OwnID+"="+string(e.Data))
	}
	if !slices.Equal(got, want) {
		t.Errorf("the events of %s are %v, want %v", topic, got, want)
	}
}

func TestPublishedEventsCanBeRead(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		a, b := c.Start("a", nil), c.Start("b", nil)
		if _, err := a.Publish(t.Context(), newEvent("orders", "z", "1"), newEvent("orders", "y", "2"), newEvent("ordersEU", "x", "3")); err != nil {
			t.Fatal(err)
		}
		if receipts, err := b.Publish(t.Context(), newEvent("orders", "z", "1")); err != nil || !receipts[0].Duplicate {
			t.Errorf("publishing again returned %+v, %v; want a duplicate", receipts, err)
		}
		for want, e := range map[error]events.Event{
			events.ErrConflict: newEvent("orders", "z", "4"),
			events.ErrInvalid:  newEvent("a/b", "", "5"),
			events.ErrTooLarge: newEvent("orders", "", strings.Repeat("6", eventlog.MaxBytes)),
		} {
			if _, err := b.Publish(t.Context(), e); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
		time.Sleep(2 * eventlog.MaxRetention)
		expectEvents(t, c, "orders", "orders/z=1", "orders/y=2")
		expectEvents(t, c, "*", "orders/z=1", "orders/y=2", "ordersEU/x=3")
		expectEvents(t, c, "invoices")
	})
}

func TestPublishWaitsForTheStore(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		survivor, victim, results := c.Start("survivor", nil), c.Start("victim", nil), make(chan error, 2)
		c.StopStore()
		for _, n := range []*drmtest.Node{survivor, victim} {
			go func() {
				_, err := n.Publish(ctx, newEvent("orders", n.ID(), "1"))
				results <- err
			}()
		}
		time.Sleep(time.Minute)
		expectEvents(t, c, "orders")
		victim.Kill()
		if err := <-results; !errors.Is(err, drm.ErrClosed) || ctx.Err() != nil {
			t.Fatalf("Publish on a killed node returned %v, want ErrClosed before its context ends", err)
		}
		c.StartStore()
		if err := <-results; err != nil {
			t.Errorf("Publish returned %v, want it to outlast the outage", err)
		}
		expectEvents(t, c, "orders", "orders/survivor=1")
	})
}

func TestReadingATopicOverHTTPNeedsEtcd(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		response := httptest.NewRecorder()
		c.Start("a", nil).Handler().ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/v1/events/orders", nil))
		if !strings.Contains(response.Body.String(), "needs etcd") {
			t.Errorf("got %d %s, want an error that says that it needs etcd", response.Code, response.Body)
		}
	})
}
