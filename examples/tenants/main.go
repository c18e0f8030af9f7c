// Command tenants keeps one streaming connection open for each tenant in a list, and prints the events. The connections
// are spread over all running copies. After a failover a connection resumes at its saved cursor, so each event is
// printed at least once.
//
// Start etcd (or drm dev), and then run in several terminals:
//
//	go run ./examples/tenants -list http://localhost:8000/tenants
//
// The list is a JSON object such as {"acme": {"url": "http://localhost:8000/acme"}}. A tenant's URL streams JSON
// objects such as {"id": "17", "data": "hello"}, beginning after the one named in the Last-Event-ID header.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/drm-cluster/drm"
)

var (
	listURL  = flag.String("list", "http://localhost:8000/tenants", "URL of the list of tenants")
	interval = flag.Duration("interval", 10*time.Second, "how often to read the list")
)

func main() {
	flag.Parse()
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	node, err := drm.Open(ctx, drm.Options{})
	if err != nil {
		return err
	}
	defer node.Close()
	node.Handle("tenant", drm.Typed(streamEvents))
	node.Singleton("tenant-list", func(ctx context.Context, r *drm.Resource) error {
		for {
			r.Report("syncing", syncTenants(ctx, node)) // drm get shows the error, if there is one
			select {
			case <-time.After(*interval):
			case <-ctx.Done():
				return nil
			}
		}
	})
	return node.Run(ctx)
}

// tenant is the spec of one connection.
type tenant struct {
	URL string `json:"url"`
}

// Validate is called by drm before it accepts a spec.
func (t tenant) Validate() error {
	_, err := url.ParseRequestURI(t.URL)
	return err
}

// syncTenants makes the tenant resources match the list. Sync removes every tenant that it isn't given, with its
// cursor, so a failed read must never be taken for an empty list.
func syncTenants(ctx context.Context, node *drm.Node) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	resp, err := fetchURL(ctx, *listURL, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var specs map[string]any
	if err := json.NewDecoder(resp.Body).Decode(&specs); err != nil {
		return fmt.Errorf("read the list: %w", err)
	}
	if specs == nil {
		return errors.New("the list is null")
	}
	return node.Sync(ctx, "tenant", specs)
}

// streamEvents runs in exactly one process for each tenant. After an error, drm calls it again with a backoff.
func streamEvents(ctx context.Context, r *drm.Resource, t tenant) error {
	var cursor string
	if err := r.Load(ctx, "cursor", &cursor); err != nil {
		return err
	}
	resp, err := fetchURL(ctx, t.URL, http.Header{"Last-Event-Id": {cursor}})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	r.Report("connected", nil)
	for stream := json.NewDecoder(resp.Body); ctx.Err() == nil; {
		var event struct{ ID, Data string }
		if err := stream.Decode(&event); err != nil {
			return fmt.Errorf("read event: %w", err)
		}
		fmt.Println(r.ID, event.ID, event.Data)
		// Save after the work, so that a crash repeats an event instead of losing it.
		if err := r.Save(ctx, "cursor", event.ID); err != nil {
			return err
		}
	}
	return nil
}

// fetchURL sends a GET request. Any status but 200 is an error, which carries the server's Retry-After delay.
func fetchURL(ctx context.Context, target string, header http.Header) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return nil, err
	}
	req.Header = header
	resp, err := http.DefaultClient.Do(req)
	if err != nil || resp.StatusCode == http.StatusOK {
		return resp, err
	}
	defer resp.Body.Close()
	err = fmt.Errorf("get %s: %s", req.URL.Path, resp.Status)
	if seconds, _ := strconv.Atoi(resp.Header.Get("Retry-After")); seconds > 0 {
		err = drm.RetryAfter(time.Duration(seconds)*time.Second, err)
	}
	return nil, err
}
