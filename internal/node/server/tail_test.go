package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/metrics/rates"
)

// A tail follows the holder although the old holder's stream stays open, and counts the messages that it missed.
func TestTailFollowsTheHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key, began := cluster.Key{Kind: "websocket", ID: "feed"}, time.Now()
		nodes := map[string]*server{}
		for _, id := range []string{"a", "b"} {
			nodes[id] = &server{Node: id, Rates: rates.New(id, nil)}
			nodes[id].Rates.MessageKinds = []string{key.Kind}
		}
		receive := func(after time.Duration, node string, epoch int64, text string) {
			time.AfterFunc(after, func() { nodes[node].Rates.Record(key, epoch, time.Now(), "", []byte(text)) })
		}
		receive(time.Second, "a", 1, "first")
		receive(10*time.Second-time.Millisecond, "a", 1, "last on a")
		receive(25*time.Second, "b", 2, "missed")
		receive(35*time.Second, "b", 2, "on b")
		holders := []string{"a", "", "unreachable", "b"} // for ten seconds each
		var got []string
		err := Tail{
			Locate: func(context.Context) (cluster.ResourceInfo, error) {
				if i := int(time.Since(began) / (10 * time.Second)); i < len(holders) {
					return cluster.ResourceInfo{Key: key, Holder: holders[i]}, nil
				}
				return cluster.ResourceInfo{}, cluster.ErrNoResource
			},
			Read: func(ctx context.Context, info cluster.ResourceInfo, emit func([]TailEvent) error) error {
				if node := nodes[info.Holder]; node != nil {
					return node.tailLocally(ctx, key, emit)
				}
				return errors.New("connection refused")
			},
		}.Run(t.Context(), func(events []TailEvent) error {
			for _, e := range events {
				if e.Message != nil {
					e.Detail = e.Text
				}
				got = append(got, e.Detail)
			}
			return nil
		})
		want := []string{
			"attached to node a", "first", "last on a", "waiting: no node holds the resource", "waiting: connection refused",
			"attached to node b", "1 not shown: received before the tail was attached", "on b", "the resource was removed",
		}
		if got = append(got, fmt.Sprint(err)); !slices.Equal(got, want) {
			t.Errorf("got  %q\nwant %q", got, want)
		}
	})
}
