//go:build e2e

package sink

import (
	"context"
	"fmt"
	"testing"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/testing/redistest"
)

// The sink finds the stream on any member of a cluster.
func TestRedisCluster(t *testing.T) {
	t.Parallel()
	first, second := redistest.StartCluster(t)
	set := newLocalSet(Options{})
	for i, server := range []*redistest.Server{first, second} {
		name := ""
		for n := 0; name == ""; n++ {
			slot, err := redis.Int(first.Do("CLUSTER", "KEYSLOT", fmt.Sprint("feed", n)), nil)
			if err != nil {
				t.Fatal(err)
			}
			if slot > redistest.LastSlot/2 == (i == 1) {
				name = fmt.Sprint("feed", n)
			}
		}
		s := openRedis(t, set, first.Addr, `"stream": "`+name+`"`, func(err error) {
			if err != nil {
				t.Error(err)
			}
		})
		for range 2 {
			if err := deliver(t.Context(), s, sampleMessages(2)); err != nil {
				t.Fatal(err)
			}
		}
		if n, err := redis.Int(server.Do("XLEN", name), nil); n != 4 {
			t.Errorf("%s has %d entries (%v)", name, n, err)
		}
	}
}

// The cluster member in url may go down once the sink knows another member.
func TestRedisClusterWithoutTheOneNamed(t *testing.T) {
	t.Parallel()
	first, second := redistest.StartCluster(t)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	s := openRedis(t, newLocalSet(Options{}), first.Addr, `"stream": "a"`, ignore) // the key is on the second member
	if err := deliver(ctx, s, sampleMessages(1)); err != nil {
		t.Fatal(err)
	}
	first.Kill()
	second.Do("CLIENT", "KILL", "TYPE", "normal")
	if err := deliver(ctx, s, sampleMessages(2)[1:]); err != nil {
		t.Fatal(err)
	}
	if n, err := redis.Int(second.Do("XLEN", "a"), nil); n != 2 {
		t.Errorf("the stream has %d entries (%v)", n, err)
	}
}

// The sink follows a slot migration: before the key has moved, after it has moved, and after the migration completes.
func TestRedisClusterMovesASlot(t *testing.T) {
	t.Parallel()
	first, second := redistest.StartCluster(t)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	s := openRedis(t, newLocalSet(Options{}), first.Addr, `"stream": "{a}.feed"`, func(err error) {
		if err != nil {
			t.Error(err)
		}
	})
	slot := first.Do("CLUSTER", "KEYSLOT", "a")
	done := func() {}
	for _, step := range []func(){
		func() {},
		func() { done = redistest.MoveSlot(slot, second, first) },
		func() { second.MoveKey("{a}.feed", first) },
		func() {},
		func() { done() },
	} {
		step()
		if err := deliver(ctx, s, sampleMessages(2)); err != nil {
			t.Fatal(err)
		}
	}
	if n, err := redis.Int(first.Do("XLEN", "{a}.feed"), nil); n != 10 {
		t.Errorf("the stream has %d entries (%v)", n, err)
	}
}
