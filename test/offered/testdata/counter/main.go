// Command counter saves a value through the library. The recorder builds it against the release that it records.
package main

import (
	"context"
	"log"

	"github.com/drm-cluster/drm"
)

func main() {
	node, err := drm.Open(context.Background(), drm.Options{ID: "program"})
	if err != nil {
		log.Fatal(err)
	}
	node.HandleFunc("counter", func(ctx context.Context, r *drm.Resource) error {
		if err := r.Save(ctx, "cursor", int64(1<<53+1)); err != nil {
			return err
		}
		<-ctx.Done()
		return nil
	})
	log.Fatal(node.Run(context.Background()))
}
