package drm_test

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/drm-cluster/drm"
)

func ExampleNode_TryLock() {
	ctx := context.Background()
	node, err := drm.Open(ctx, drm.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	err = node.TryLock(ctx, "reindex", func(ctx context.Context, epoch int64) error {
		return rebuildIndex(ctx)
	})
	if errors.Is(err, drm.ErrLocked) {
		log.Print("skipped: ", err) // lock reindex: locked by web-2
	} else if err != nil {
		log.Print("failed: ", err)
	}
}

func ExampleNode_Cron() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	node, err := drm.Open(ctx, drm.Options{FinishTimeout: 10 * time.Minute}) // a deploy lets the run end
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	err = node.Cron(ctx, "reindex", "CRON_TZ=Europe/Berlin 30 2 * * *", func(ctx context.Context, due time.Time) error {
		return rebuildIndex(ctx)
	})
	if err != nil {
		log.Print(err)
	}
}

// A service that has handlers too calls Cron in a goroutine.
func ExampleNode_Cron_besideRun() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	node, err := drm.Open(ctx, drm.Options{FinishTimeout: 10 * time.Minute})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	node.HandleFunc("tenant", serveTenant)
	go func() {
		err := node.Cron(ctx, "reindex", "@hourly", func(ctx context.Context, due time.Time) error {
			return rebuildIndex(ctx)
		})
		if err != nil {
			log.Print(err)
			stop()
		}
	}()
	if err := node.Run(ctx); err != nil { // returns after a run in progress has ended
		log.Print(err)
	}
}

func serveTenant(ctx context.Context, _ *drm.Resource) error {
	<-ctx.Done()
	return nil
}

func rebuildIndex(ctx context.Context) error { return ctx.Err() }
