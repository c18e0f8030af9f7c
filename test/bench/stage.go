//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/fleet"
	"github.com/drm-cluster/drm/test/recorder"
)

// stage is a cluster of its own for one part: nodes, a prefix in etcd, a recorder.
type stage struct {
	*fleet.Fleet
	b        *bench
	n        int // resources
	recorder *helper
	recorded recorder.Remote

	tlsAddress, caFile string // where the recorder listens with TLS, and the file by which to check that

	bidsWon, bidsLost float64 // bids of nodes that were asked
}

func (s *stage) close() {
	s.Fleet.Close()
	s.recorder.close()
}

// collectBids adds what a node says of its bids; it is asked once in its life, at the end.
func (s *stage) collectBids(ctx context.Context, node *fleet.Node) error {
	m, err := node.Metrics(ctx)
	if err != nil {
		return err
	}
	s.bidsWon += m[`drm_bids_total{result="won"}`]
	s.bidsLost += m[`drm_bids_total{result="lost"}`]
	return nil
}

// startNodes starts the nodes, all at once, with flags for the first and for the others.
func (s *stage) startNodes(ctx context.Context, first, others []string) error {
	for i := range nodes {
		flags := others
		if i == 0 {
			flags = first
		}
		if _, err := s.Launch(nodeID(i), flags...); err != nil {
			return err
		}
	}
	for _, node := range s.Nodes() {
		if err := node.Ready(ctx); err != nil {
			return err
		}
	}
	return nil
}

// putWebsockets puts the resources, to be connected to an address.
func (s *stage) putWebsockets(ctx context.Context, address string) error {
	specs := map[string]string{}
	for i := range s.n {
		id := fmt.Sprintf("r%d", i)
		specs[cluster.ResourcePath(cluster.Key{Kind: "websocket", ID: id})] = fmt.Sprintf(`{"url": %q}`,
			recorder.URL(address, id))
	}
	return s.PutAll(ctx, specs)
}

// populate starts the nodes, puts the resources and returns when all are held and spread evenly.
func (s *stage) populate(ctx context.Context) error {
	if err := s.startNodes(ctx, nil, nil); err != nil {
		return err
	}
	if err := s.putWebsockets(ctx, s.recorded.Address); err != nil {
		return err
	}
	return s.awaitBalance(ctx, nodes)
}

// settle comes before what is timed: what earlier steps have left to do is not part of that.
func (s *stage) settle(ctx context.Context) error {
	if err := s.recorded.Collect(ctx); err != nil {
		return err
	}
	return sleep(ctx, 2*time.Second)
}

// awaitConnections returns once all resources are held and there have been so many connections.
func (s *stage) awaitConnections(ctx context.Context, ever int) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	return s.recorded.Wait(ctx, s.n, ever)
}

// awaitBalance returns once all is held, and no two nodes differ by more than one.
func (s *stage) awaitBalance(ctx context.Context, nodes int) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	again := time.NewTicker(100 * time.Millisecond) // a sum over many keys: nothing tells of the moment
	defer again.Stop()
	for {
		held, err := s.Held(ctx)
		if err != nil {
			return err
		}
		least, most, sum := s.n, 0, 0
		for _, n := range held {
			least, most, sum = min(least, n), max(most, n), sum+n
		}
		if len(held) == nodes && sum == s.n && most-least <= 1 {
			return s.awaitConnections(ctx, 0)
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			return fmt.Errorf("wait for an even spread: %w; now: %v", ctx.Err(), held)
		}
	}
}

func (b *bench) newStage(n int) (*stage, error) {
	b.stageCount++
	s := &stage{b: b, n: n}
	dir := filepath.Join(b.dir, fmt.Sprintf("stage%d", b.stageCount))
	if err := os.Mkdir(dir, 0o755); err != nil {
		return nil, fmt.Errorf("prepare: %w", err)
	}
	s.caFile = filepath.Join(dir, "authority.crt")
	var addresses string
	var err error
	s.recorder, addresses, err = startListener(roleRecorder, s.caFile)
	if err != nil {
		return nil, err
	}
	s.recorded.Address, s.tlsAddress, _ = strings.Cut(addresses, " ")
	s.Fleet, err = fleet.New(fleet.Config{
		Program: b.program, Dir: dir, Client: b.client, Prefix: fmt.Sprintf("/bench%d/", b.stageCount),
		Flags: []string{"--ttl=" + b.ttl.String(), "--log-level=info"},
	})
	if err != nil {
		s.recorder.close()
		return nil, fmt.Errorf("prepare: %w", err)
	}
	return s, nil
}

// measureFleet runs one part on a stage of its own.
func (b *bench) measureFleet(ctx context.Context, p part, n int) (rows []row, err error) {
	s, err := b.newStage(n)
	if err != nil {
		return nil, err
	}
	defer s.close()
	rows, err = p.fleet(ctx, s)
	if err != nil {
		return nil, err
	}
	for _, node := range s.Nodes() {
		if node.Worker != nil && node.Worker.Running() {
			if err := s.collectBids(ctx, node); err != nil {
				return nil, err
			}
		}
	}
	record, err := s.recorded.Record(ctx)
	if err != nil {
		return nil, err
	}
	if record.Ever > 0 { // websockets: the recorder has seen no others
		rows = append(rows, valueRow(p.name+": held twice, ever", n, float64(len(record.Overlaps)), "").exactly(0))
	}
	if all := s.bidsWon + s.bidsLost; all > 0 {
		rows = append(rows, valueRow(p.name+": bids lost", n, 100*s.bidsLost/all, "%").atMost(5))
	}
	return rows, nil
}

func nodeID(i int) string { return fmt.Sprintf("n%d", i+1) }

// populateFirstNode starts the nodes, puts the resources and returns when all are held, nearly all of them by the first node:
// what is measured is how long a dead node's resources take.
func (s *stage) populateFirstNode(ctx context.Context) error {
	if err := s.startNodes(ctx, []string{fmt.Sprintf("--weight=%d", cluster.MaxWeight)}, []string{"--weight=1"}); err != nil {
		return err
	}
	if err := s.putWebsockets(ctx, s.recorded.Address); err != nil {
		return err
	}
	return s.awaitConnections(ctx, 0)
}
