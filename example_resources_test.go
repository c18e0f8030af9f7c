package drm_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/url"
	"strings"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/events"
)

func ExampleCheckID() {
	id := "auth0|123"
	fmt.Println(drm.CheckID(id))
	id = strings.ReplaceAll(url.QueryEscape(id), "%", "=")
	fmt.Println(id, drm.CheckID(id))
	// Output:
	// read id "auth0|123": '|' is not allowed; use letters, digits and . _ - ~ : @ + =
	// auth0=7C123 <nil>
}

type Account struct {
	Token string `json:"token"`
}

func (a Account) Validate() error {
	if a.Token == "" {
		return errors.New("token is missing")
	}
	return nil
}

func ExampleTyped() {
	node := openNode("typed")
	defer node.Close()
	node.Handle("account", drm.Typed(func(ctx context.Context, r *drm.Resource, account Account) error {
		log.Printf("connecting %s with a token of %d bytes", r.ID, len(account.Token))
		<-ctx.Done()
		return nil
	}))
	fmt.Println(node.Put(context.Background(), "account", "acme", Account{}))
	// Output: put account/acme: token is missing
}

func ExampleNode_Singleton() {
	ctx, stop := context.WithCancel(context.Background())
	node := openNode("worker")
	defer node.Close()
	node.Singleton("sweeper", func(ctx context.Context, r *drm.Resource) error {
		fmt.Printf("running %s/%s\n", r.Kind, r.ID)
		stop() // ends the example
		<-ctx.Done()
		return nil
	})
	if err := node.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: running singleton/sweeper
}

func ExampleNode_Sync() {
	ctx := context.Background()
	node := openNode("syncer")
	defer node.Close()
	for _, accounts := range []map[string]any{
		{"acme": Account{"t1"}, "globex": Account{"t2"}},
		{"acme": Account{"t1"}},
	} {
		if err := node.Sync(ctx, "account", accounts); err != nil {
			log.Fatal(err)
		}
		_, err := node.Get(ctx, "account", "globex")
		fmt.Println("globex is removed:", errors.Is(err, drm.ErrNotFound))
	}
	// Output:
	// globex is removed: false
	// globex is removed: true
}

func ExampleNode_Watch() {
	ctx := context.Background()
	node := openNode("watcher")
	defer node.Close()
	if err := node.Put(ctx, "device", "lamp", `{"paused": true}`); err != nil {
		log.Fatal(err)
	}
	for status, err := range node.Watch(ctx, "device") {
		if err != nil {
			log.Fatal(err)
		}
		if status.Removed {
			fmt.Println(status.ID, "was removed")
			break
		}
		fmt.Println(status.ID, "is", status.Phase)
		if err := node.Remove(ctx, "device", status.ID); err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// lamp is paused
	// lamp was removed
}

// An event with an id is published once, however often it is repeated.
func ExampleNode_Publish() {
	ctx, node := context.Background(), openNode("publisher")
	defer node.Close()
	event := events.Event{Topic: "orders", Type: "order.paid", Data: []byte(`{"amount": 12}`)}
	event.SetID("order-1041")
	if _, err := node.Publish(ctx, event); err != nil {
		log.Fatal(err)
	}
	receipts, err := node.Publish(ctx, event)
	fmt.Println(receipts[0].ID, receipts[0].Duplicate, err)
	// Output: order-1041 true <nil>
}
