// Command ticker is the README's program: start it several times, and one of them ticks.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/drm-cluster/drm"
)

func main() {
	drm.Supervise() // optional: failover after a crash takes milliseconds
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	node, err := drm.Open(ctx, drm.Options{})
	if err != nil {
		log.Fatal(err)
	}
	node.HandleFunc("ticker", tick)
	if err := node.Run(ctx); err != nil { // after a signal, hands the resources over and returns nil
		log.Fatal(err)
	}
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
