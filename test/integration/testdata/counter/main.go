// Command counter writes its epoch in a loop, in exactly one of its processes. See library_test.go.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/drm-cluster/drm"
)

func main() {
	var o drm.Options
	if len(os.Args) > 1 {
		drm.Supervise()
		o.TTL = time.Hour // failover must come from the supervisor, not from expiry
	}
	node, err := drm.Open(context.Background(), o)
	if err != nil {
		log.Fatal(err)
	}
	node.HandleFunc("counter", func(ctx context.Context, r *drm.Resource) error {
		for err = nil; err == nil && r.Err() == nil; time.Sleep(10 * time.Millisecond) {
			fmt.Println(r.Epoch)
			err = r.Save(ctx, "epoch", r.Epoch)
		}
		return err
	})
	log.Fatal(node.Run(context.Background()))
}
