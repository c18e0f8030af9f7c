// Command cron prints its process ID and the due time of each run. Its second run lasts until it is killed.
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
	node, err := drm.Open(context.Background(), drm.Options{Endpoints: os.Args[1:], TTL: time.Hour})
	if err != nil {
		log.Fatal(err)
	}
	runs := 0
	log.Fatal(node.Cron(context.Background(), "tick", "@every 1s", func(ctx context.Context, due time.Time) error {
		runs++
		fmt.Println(os.Getpid(), due.Unix(), runs == 2)
		if runs == 2 {
			<-ctx.Done()
		}
		return nil
	}))
}
