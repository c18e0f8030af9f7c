// Command tenants runs resources of the kind tenant. One whose spec has "poison" panics in a goroutine of its own.
package main

import (
	"context"
	"log"
	"os"
	"time"

	"github.com/drm-cluster/drm"
)

// repaired, if the linker sets it, makes poison harmless.
var repaired string

func main() {
	drm.Supervise()
	node, err := drm.Open(context.Background(), drm.Options{ID: os.Args[1], TTL: 30 * time.Second, WaitForEtcd: true})
	if err != nil {
		log.Fatal(err)
	}
	node.Handle("tenant", drm.Typed(func(ctx context.Context, r *drm.Resource, spec struct{ Poison bool }) error {
		r.Report("connected", nil)
		if spec.Poison && repaired == "" {
			go panic("unexpected message")
		}
		<-ctx.Done()
		return nil
	}))
	log.Fatal(node.Run(context.Background()))
}
