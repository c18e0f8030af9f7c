package library_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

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
