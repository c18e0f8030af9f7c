package kinds_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/kinds"
)

// ReceiveBatch stores many messages with one round trip, as a Kafka producer or an INSERT of many rows does.
func ExampleAdd_batches() {
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `[{"id":"a"}, {"id":"b"}, {"id":"c"}]`)
	}))
	defer api.Close()

	ctx, stop := context.WithCancel(context.Background())
	insertRows := func(_ context.Context, rows map[string][]byte) error { // stands in for a client
		fmt.Printf("%s\n", rows)
		stop()
		return nil
	}
	node, err := drm.Open(ctx, drm.Options{Prefix: "/batches/", Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	kinds.Add(node, kinds.Options{
		AllowLoopback: true, // the API is on this machine
		ReceiveBatch: func(ctx context.Context, batch []kinds.Message) error {
			rows := map[string][]byte{}
			for _, m := range batch {
				rows[m.ID] = m.Data // a message that is sent again has the same ID
			}
			return insertRows(ctx, rows) // after an error, drm keeps the messages and retries
		},
	})
	spec := map[string]any{"url": api.URL, "interval": "1s", "emit": "items", "id": "data.id", "sink": map[string]string{"type": "receive"}}
	if err := node.Put(ctx, "http_poll", "orders", spec); err != nil {
		log.Fatal(err)
	}
	if err := node.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: map[a:{"id":"a"} b:{"id":"b"} c:{"id":"c"}]
}
