// Command contender takes locks until its standard input is closed, and prints each acquisition and release (see
// locks.go). Its arguments are its node ID, the TTL, a lock to hold for as long as possible, and a lock to hold
// briefly.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"time"

	"github.com/drm-cluster/drm"
)

func main() {
	ttl, err := time.ParseDuration(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		node, err := drm.Open(context.Background(), drm.Options{ID: os.Args[1], TTL: ttl})
		for ; err != nil; node, err = drm.Open(context.Background(), drm.Options{ID: os.Args[1], TTL: ttl}) {
			log.Print(err)
		}
		go contend(node, os.Args[3], 1000*time.Hour)
		go contend(node, os.Args[4], time.Second)
		contend(node, "busy", 2*time.Second)
	}()
	_, _ = io.Copy(io.Discard, os.Stdin)
}

func contend(node *drm.Node, name string, keep time.Duration) {
	for {
		err := node.Lock(context.Background(), name, func(ctx context.Context, epoch int64) error {
			fmt.Println("enter", name, epoch)
			defer fmt.Println("leave", name, epoch)
			select {
			case <-ctx.Done():
			case <-time.After(keep/2 + rand.N(keep/2)):
			}
			return nil
		})
		if err != nil {
			log.Print(err)
		}
	}
}
