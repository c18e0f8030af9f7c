// Command follow prints the lines of files, and continues in another process when one stops.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/drm-cluster/drm"
)

func main() {
	drm.Supervise() // optional: failover after a crash takes milliseconds
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	node, err := drm.Open(ctx, drm.Options{})
	if err != nil {
		return err
	}
	defer node.Close()
	node.Handle("file", drm.Typed(service{out: os.Stdout}.followFile))
	return node.Run(ctx) // after a signal, hands the resources to the other processes and returns
}

type service struct{ out io.Writer }

type spec struct {
	Path string `json:"path"`
}

// followFile runs in exactly one process for each resource of the kind "file".
func (s service) followFile(ctx context.Context, r *drm.Resource, file spec) error {
	var cursor int // the number of lines that are done; Load leaves it at 0 in the first run
	if err := r.Load(ctx, "cursor", &cursor); err != nil {
		return err
	}
	for {
		text, err := os.ReadFile(file.Path)
		if err != nil {
			return err // drm get shows the error, and drm retries with a growing delay
		}
		lines := strings.Split(string(text), "\n")
		for cursor < len(lines)-1 && ctx.Err() == nil {
			if err := r.Err(); err != nil {
				return err // another process may have taken over
			}
			if _, err := fmt.Fprintln(s.out, lines[cursor]); err != nil {
				return err
			}
			cursor++
			if err := r.Save(ctx, "cursor", cursor); err != nil {
				return err
			}
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return nil
		}
	}
}
