package main

import (
	"context"
	"fmt"
	"log"
	"strings"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
)

// runPairNode joins the cluster under prefix, runs resources that take stopDelay to stop, and holds one lock for as
// long as possible (see ../../pair.go). It hands nothing off, so the first node keeps all resources.
func runPairNode(id, prefix string, stopDelay time.Duration) {
	node := openNode(drm.Options{ID: id, Prefix: prefix, StopTimeout: stopDelay + time.Second, NoBalance: true})
	node.HandleFunc("job", func(ctx context.Context, r *drm.Resource) error {
		fmt.Println("enter", r.ID, r.Epoch)
		defer fmt.Println("leave", r.ID, r.Epoch)
		<-ctx.Done()
		time.Sleep(stopDelay)
		return ctx.Err()
	})
	go keepLock(node, "paired")
	log.Fatal(node.Run(context.Background()))
}

// keepLock holds a lock until it is lost, again and again. It prints a loss unless trust has run out, which an
// overloaded machine can cause at any time.
func keepLock(node *drm.Node, name string) {
	for {
		var held int64
		err := node.Lock(context.Background(), name, func(ctx context.Context, epoch int64) error {
			held = epoch
			fmt.Println("enter", name, epoch)
			defer fmt.Println("leave", name, epoch)
			<-ctx.Done()
			return nil
		})
		log.Print(err)
		if held != 0 && !strings.Contains(err.Error(), cluster.ErrTrustEnded.Error()) { // err doesn't wrap its cause
			fmt.Println("lose", name, held)
		}
	}
}
