package drm_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/drm-cluster/drm"
)

// openNode opens a node that doesn't log.
func openNode(id string) *drm.Node {
	node, err := drm.Open(context.Background(), drm.Options{ID: id, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		log.Fatal(err)
	}
	return node
}

// Each resource of the kind runs in exactly one of the processes that run this program.
func Example() {
	ctx, stop := context.WithCancel(context.Background())
	node, err := drm.Open(ctx, drm.Options{Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	node.HandleFunc("greeting", func(ctx context.Context, r *drm.Resource) error {
		fmt.Printf("holding %s: %s\n", r.ID, r.Spec)
		stop() // an example must end
		<-ctx.Done()
		fmt.Println("letting go")
		return nil
	})
	if err := node.Put(ctx, "greeting", "hello", map[string]string{"to": "world"}); err != nil {
		log.Fatal(err)
	}
	if err := node.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// holding hello: {"to":"world"}
	// letting go
}

// Any process can add, list and remove resources, even one that runs none.
func ExampleNode_List() {
	ctx := context.Background()
	node := openNode("lister")
	defer node.Close()
	for _, id := range []string{"btc", "eth"} {
		if err := node.Put(ctx, "quote", id, []byte(`{"every": "1s"}`)); err != nil {
			log.Fatal(err)
		}
	}
	if err := node.Remove(ctx, "quote", "eth"); err != nil {
		log.Fatal(err)
	}
	all, err := node.List(ctx, "quote")
	if err != nil {
		log.Fatal(err)
	}
	for _, r := range all {
		fmt.Println(r.ID, r.State, r.Holder)
	}
	// Output: btc pending
}

// Saved values are fenced: a former holder can't overwrite the cursor, and the next holder resumes from it.
func ExampleResource_Save() {
	ctx, stop := context.WithCancel(context.Background())
	node := openNode("reader")
	defer node.Close()
	node.HandleFunc("feed", func(ctx context.Context, r *drm.Resource) error {
		cursor := 0
		if err := r.Load(ctx, "cursor", &cursor); err != nil {
			return err
		}
		for ; cursor < 3; cursor++ {
			if err := r.Err(); err != nil { // check before each write to another system
				return err
			}
			fmt.Println("entry", cursor)
			if err := r.Save(ctx, "cursor", cursor+1); err != nil {
				return err // ErrFenced: another process has the feed
			}
		}
		stop()
		return nil // done, until the spec changes
	})
	if err := node.Put(ctx, "feed", "news", []byte("{}")); err != nil {
		log.Fatal(err)
	}
	if err := node.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// entry 0
	// entry 1
	// entry 2
}

// Lock admits one caller at a time, across all processes. It doesn't need Run.
func ExampleNode_Lock() {
	node := openNode("locker")
	defer node.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute) // covers waiting and working
	defer cancel()
	err := node.Lock(ctx, "migrate", func(ctx context.Context, epoch int64) error {
		return migrate(ctx, "users")
	})
	fmt.Println(err)
	// Output:
	// migrating users, alone
	// <nil>
}

func migrate(ctx context.Context, table string) error {
	fmt.Printf("migrating %s, alone\n", table)
	return ctx.Err()
}

// On a signal, Run hands all resources over before it returns.
func ExampleNode_Run() {
	node := openNode("polite")
	defer node.Close()
	node.HandleFunc("visit", func(ctx context.Context, _ *drm.Resource) error {
		interrupt() // simulates Ctrl-C
		<-ctx.Done()
		fmt.Println("ending:", context.Cause(ctx))
		return nil
	})
	err := node.Put(context.Background(), "visit", "guest", nil)
	if err != nil {
		log.Fatal(err)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err = node.Run(ctx)

	fmt.Println(err)
	// Output:
	// ending: the node is leaving
	// <nil>
}

func interrupt() {
	this, err := os.FindProcess(os.Getpid())
	if err == nil {
		err = this.Signal(os.Interrupt)
	}
	if err != nil {
		log.Fatal(err)
	}
}
