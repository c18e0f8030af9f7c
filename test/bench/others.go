//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/drm-cluster/drm/measure"
	"github.com/drm-cluster/drm/test/fleet"
)

// othersLose measures what people use instead of drm, when a machine is lost that held as much, under the same TTL.
func (s *stage) othersLose(ctx context.Context, drm row) ([]row, error) {
	share := max(1, s.n/nodes)
	locks := &inside{b: s.b, n: share, client: s.b.client, scratch: &measure.Scratch{Prefix: s.Prefix + "zz/"}} // beyond what nodes watch
	n, took, err := locks.mutexesTaken(ctx, func(lost *concurrency.Session) error {
		lost.Orphan()
		return nil
	})
	if err != nil {
		return nil, err
	}
	elected, writes, err := s.elections(ctx, share)
	return []row{
		seconds("  a concurrency.Mutex for each", n, took).against(drm),
		count("  client-go's leader election for each", share, elected, "s").against(drm),
		count("    its writes while nothing happens", share, writes, "/s"),
	}, err
}

// elections runs the program in the folder election, which takes minutes to build the first time.
func (s *stage) elections(ctx context.Context, n int) (seconds, writes float64, err error) {
	root, err := fleet.Root()
	if err != nil {
		return 0, 0, err
	}
	cmd := exec.CommandContext(ctx, "go", "run", ".", "-endpoint", s.b.client.Endpoints()[0], "-prefix", s.Prefix+"zz/election/",
		"-resources", fmt.Sprint(n), "-ttl", s.b.ttl.String())
	cmd.Dir, cmd.Stderr = filepath.Join(root, "test", "bench", "election"), os.Stderr
	said, err := cmd.Output()
	if err == nil {
		_, err = fmt.Sscan(string(said), &seconds, &writes)
	}
	if err != nil {
		return 0, 0, fmt.Errorf("measure client-go: %w", err)
	}
	return seconds, writes, nil
}
