package library_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm"
)

func TestSimultaneousTryLocksHaveOneWinner(t *testing.T) {
	var nodes []*drm.Node
	for i := range 4 {
		node, err := drm.Open(t.Context(), drm.Options{ID: fmt.Sprint("n", i), Prefix: "/trylock/", TTL: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		defer node.Close()
		nodes = append(nodes, node)
	}
	for round := range 10 {
		ctx, release := context.WithCancel(t.Context())
		won, ended := make(chan string, len(nodes)), make(chan error, len(nodes))
		for _, node := range nodes {
			go func() {
				ended <- node.TryLock(ctx, fmt.Sprint(round), func(ctx context.Context, _ int64) error {
					won <- node.ID()
					<-ctx.Done()
					return nil
				})
			}()
		}
		var winners []string
		var losses []error
		for range nodes {
			select {
			case id := <-won:
				winners = append(winners, id)
			case err := <-ended:
				losses = append(losses, err)
			}
		}
		release()
		if len(winners) != 1 {
			t.Fatalf("winners: %v; errors: %v", winners, losses)
		}
		for _, err := range losses {
			if !errors.Is(err, drm.ErrLocked) || !strings.HasSuffix(err.Error(), winners[0]) {
				t.Fatalf("%s won, and a loser got %v", winners[0], err)
			}
		}
		<-ended
	}
}

func TestALockWhoseKeyIsDeletedIsLost(t *testing.T) {
	t.Parallel()
	err := openNode(t, drm.Options{Prefix: "/deleted/"}).Lock(timeoutContext(t), "x", func(ctx context.Context, _ int64) error {
		_, err := etcdClient(t).Delete(t.Context(), "/deleted/turns/", clientv3.WithPrefix())
		<-ctx.Done()
		return err
	})
	if !errors.Is(err, drm.ErrFenced) || !strings.Contains(err.Error(), "key is gone") {
		t.Errorf("the holder has not noticed that its key was deleted: %v", err)
	}
}

func TestLockAfterARestore(t *testing.T) {
	t.Parallel()
	e, restore := startWithBackup(t)
	node := openNode(t, drm.Options{Endpoints: e.Endpoints()})
	for i := range 10 {
		if err := node.Put(timeoutContext(t), "job", "x", map[string]int{"n": i}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := node.List(timeoutContext(t), ""); err != nil { // List watches the store briefly, but begins no term
		t.Fatal(err)
	}
	err := node.Lock(timeoutContext(t), "x", func(ctx context.Context, _ int64) error {
		restore()
		<-ctx.Done()
		return nil
	})
	if !errors.Is(err, drm.ErrFenced) {
		t.Errorf("the holder got %v", err)
	}
	if err := node.Lock(timeoutContext(t), "x", func(context.Context, int64) error { return nil }); err != nil {
		t.Errorf("after the restore: %v", err)
	}
}
