package kinds_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/kinds"
)

// Receive gets the messages of a websocket. After an error, the message is delivered again.
func ExampleAdd() {
	feed := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, err := new(websocket.Upgrader).Upgrade(w, r, nil)
		if err == nil {
			_ = conn.WriteMessage(websocket.TextMessage, []byte(`{"price": 42}`))
			_, _, _ = conn.ReadMessage()
		}
	}))
	defer feed.Close()

	ctx, stop := context.WithCancel(context.Background())
	node, err := drm.Open(ctx, drm.Options{Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	tries := 0
	kinds.Add(node, kinds.Options{
		AllowLoopback: true, // the feed is on this machine
		Receive: func(_ context.Context, m kinds.Message) error {
			if tries++; tries == 1 {
				return errors.New("the database is away")
			}
			fmt.Printf("%s: %s, try %d\n", m.Source, m.Data, tries)
			stop()
			return nil
		},
	})
	url := strings.Replace(feed.URL, "http://", "ws://", 1)
	if err := node.Put(ctx, "websocket", "trades", map[string]string{"url": url}); err != nil {
		log.Fatal(err)
	}
	if err := node.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: drm/websocket/trades: {"price": 42}, try 2
}

// This is a program for the Node.js library distributed-resource-manager, ported to drm. See
// docs/reference/from-distributed-resource-manager.md.
func Example() {
	ctx, stop := context.WithCancel(context.Background())
	go func() { <-reading; stop() }() // an example must end

	node, err := drm.Open(ctx, drm.Options{}) // ringpopOptions, ringpopHosts
	if err != nil {
		log.Fatal(err)
	}
	node.HandleFunc("feed", hold)    // resourceHandler
	kinds.Add(node, kinds.Options{}) // for a source: fetchResourcesHttpOptions
	if err := node.Put(ctx, "feed", "news", []byte(`{"from": "example.com"}`)); err != nil {
		log.Fatal(err)
	}
	err = node.Run(ctx) // until stop()

	fmt.Println(err)
	// Output:
	// reading {"from": "example.com"}
	// closed
	// <nil>
}

func hold(ctx context.Context, r *drm.Resource) error {
	conn, err := dial(ctx, r.Spec) // handleResource
	if err != nil {
		return err // handleFailedResource: drm retries it
	}
	defer conn.Close() // terminateResource
	return conn.Read(ctx)
}

var reading = make(chan struct{})

// connection is a stand-in for a connection to an external system.
type connection struct{ spec json.RawMessage }

func dial(_ context.Context, spec json.RawMessage) (*connection, error) {
	return &connection{spec}, nil
}

func (c *connection) Read(ctx context.Context) error {
	fmt.Printf("reading %s\n", c.spec)
	close(reading)
	<-ctx.Done()
	return nil
}

func (c *connection) Close() { fmt.Println("closed") }
