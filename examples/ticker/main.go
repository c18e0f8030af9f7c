// Command ticker is the README's program: start it several times, and one of them ticks.
package main

import (
	"context"
	"log"
	"time"

	"github.com/drm-cluster/drm"
)

func main() {
	drm.Supervise() // optional: failover after a crash takes milliseconds
	node, err := drm.Open(context.Background(), drm.Options{})
	if err != nil {
		log.Fatal(err)
	}
	node.HandleFunc("ticker", tick)
	log.Fatal(node.Run(context.Background()))
}

// tick runs in exactly one of the processes, for each ticker.
func tick(ctx context.Context, r *drm.Resource) error {
	for next := time.Tick(time.Second); ; {
		select {
		case <-next:
			log.Printf("%s: %s", r.ID, r.Spec)
		case <-ctx.Done():
			return nil
		}
	}
}
