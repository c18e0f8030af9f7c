// Command tenants keeps one streaming connection open for each tenant in a list, and prints the events. The connections
// are spread over all running copies. After a failover a connection resumes at its saved cursor, so each event is
// printed at least once. The log says which tenants are connected, are troubled or must link their account again.
//
// Start etcd (or drm dev), and then run in several terminals:
//
//	go run ./examples/tenants -list http://localhost:8000/tenants
//
// The list is a JSON object such as {"acme": {"url": "http://localhost:8000/acme"}}. A tenant's URL streams JSON
// objects such as {"id": "17", "data": "hello"}, beginning after the one named in the Last-Event-ID header. A tenant
// whose provider uses OAuth also has a "token_url", and the "refresh_token" from the linking of its account.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/drm-cluster/drm"
)

var (
	listURL  = flag.String("list", "http://localhost:8000/tenants", "URL of the list of tenants")
	interval = flag.Duration("interval", 10*time.Second, "how often to read the list")
)

// options let a token refresh finish during a stop. The price of this StopTimeout of 13 s is a slower failover from a
// lost machine: 17 s instead of 5 s, and 37 s instead of 12 s if that machine also ran etcd's leader. Have your service
// manager wait for DrainTimeout before it kills.
var options = drm.Options{
	StopTimeout:  rotationTimeout + time.Second,
	DrainTimeout: time.Minute, // handlers that remain after it can't Save
}

func main() {
	drm.Supervise()
	flag.Parse()
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	node, err := drm.Open(ctx, options)
	if err != nil {
		return err
	}
	defer node.Close()
	s := &service{client: http.DefaultClient, deliver: printEvent, announce: logHealth}
	s.addHandlers(node)
	return node.Run(ctx)
}

// service is what the tenants of one process share.
type service struct {
	client   *http.Client
	deliver  func(id string, e event) error
	announce func(ctx context.Context, id string, h health, reason string) error

	logins  chan struct{} // a semaphore with maxLogins places
	unsaved sync.Map      // by tenant ID, the rotation whose Save has failed
}

// addHandlers makes node run its share of the tenants and of the two singletons.
func (s *service) addHandlers(node *drm.Node) {
	s.logins = make(chan struct{}, maxLogins)
	node.Handle("tenant", drm.Typed(s.streamEvents))
	node.Singleton("tenant-list", func(ctx context.Context, r *drm.Resource) error {
		for {
			r.Report("running", s.syncTenants(ctx, node)) // drm get shows the error, if there is one
			select {
			case <-time.After(*interval):
			case <-ctx.Done():
				return nil
			}
		}
	})
	node.Singleton("tenant-health", func(ctx context.Context, _ *drm.Resource) error {
		return s.watchTenants(ctx, node)
	})
}

// printEvent stands for your platform's work on an event.
func printEvent(id string, e event) error {
	_, err := fmt.Println(id, e.ID, e.Data)
	return err
}

// logHealth stands for an update of the tenant's row in your platform's database.
func logHealth(_ context.Context, id string, h health, reason string) error {
	log.Printf("tenant=%s health=%q reason=%q", id, h, reason)
	return nil
}
