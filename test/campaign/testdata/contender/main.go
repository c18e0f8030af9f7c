// Command contender takes locks until its standard input is closed, and prints each acquisition and release (see
// events.go). It has two forms:
//
//	contender ID TTL KEPT BRIEF      holds the lock KEPT for as long as possible, and the lock BRIEF briefly
//	contender pair ID PREFIX DELAY   holds a lock, and runs resources that take DELAY to stop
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
	"github.com/drm-cluster/drm/test/campaign/testdata/lossy"
)

func main() {
	if os.Args[1] == "pair" {
		go runPairNode(os.Args[2], os.Args[3], parseDuration(os.Args[4]))
	} else {
		go func() {
			node := openNode(drm.Options{ID: os.Args[1], TTL: parseDuration(os.Args[2])})
			go contend(node, os.Args[3], 1000*time.Hour)
			go contend(node, os.Args[4], time.Second)
			contend(node, "busy", 2*time.Second)
		}()
	}
	_, _ = io.Copy(io.Discard, os.Stdin)
}

func parseDuration(text string) time.Duration {
	d, err := time.ParseDuration(text)
	if err != nil {
		log.Fatal(err)
	}
	return d
}

// openNode opens a node, and retries until etcd answers.
func openNode(options drm.Options) *drm.Node {
	options.Etcd.DialOptions = lossy.DialOptions()
	for {
		node, err := drm.Open(context.Background(), options)
		if err == nil {
			return node
		}
		log.Print(err)
	}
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
