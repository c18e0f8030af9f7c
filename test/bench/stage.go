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
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/recorder"
)

// stage is the cluster of one part: "drm run" processes, an etcd prefix and a recorder.
type stage struct {
	*fleet.Fleet
	b        *bench
	n        int // number of resources
	recorder *helper
	recorded recorder.Remote

	tlsAddress, caFile string // the recorder's TLS listener, and the CA that verifies it

	bidsWon, bidsLost float64 // summed by collectBids
}

func (s *stage) close() {
	s.Fleet.Close()
	s.recorder.close()
}

// collectBids adds a node's bid counters to the stage's totals. Call it once per node, just before the node exits.
func (s *stage) collectBids(ctx context.Context, node *fleet.Node) error {
	m, err := node.Metrics(ctx)
	if err != nil {
		return err
	}
	s.bidsWon += m[`drm_bids_total{result="won"}`]
	s.bidsLost += m[`drm_bids_total{result="lost"}`]
	return nil
}

// startNodes starts all nodes concurrently and waits until they are ready. The first node gets the flags in first, the
// rest those in others.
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

// putWebsockets creates s.n websocket resources that connect to the recorder at address.
func (s *stage) putWebsockets(ctx context.Context, address string) error {
	specs := map[string]string{}
	for i := range s.n {
		id := fmt.Sprintf("r%d", i)
		specs[cluster.ResourcePath(cluster.Key{Kind: "websocket", ID: id})] = fmt.Sprintf(`{"url": %q}`,
			recorder.URL(address, id))
	}
	return s.PutAll(ctx, specs)
}

// populate starts the nodes, creates the resources, and waits until all are held and evenly spread.
func (s *stage) populate(ctx context.Context) error {
	if err := s.startNodes(ctx, nil, nil); err != nil {
		return err
	}
	if err := s.putWebsockets(ctx, s.recorded.Address); err != nil {
		return err
	}
	return s.awaitBalance(ctx, nodes)
}

// settle lets the work of earlier steps finish, so that it doesn't count in the next measurement.
func (s *stage) settle(ctx context.Context) error {
	if err := s.recorded.RunGC(ctx); err != nil {
		return err
	}
	return sleep(ctx, 2*time.Second)
}

// awaitConnections waits until all resources are connected and the recorder has seen at least ever connections in
// total.
func (s *stage) awaitConnections(ctx context.Context, ever int) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	return s.recorded.Wait(ctx, s.n, ever)
}

// awaitBalance waits until the given number of nodes hold all resources, and their shares differ by at most one.
func (s *stage) awaitBalance(ctx context.Context, nodes int) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	again := time.NewTicker(100 * time.Millisecond) // poll: the condition is a sum over many keys
	defer again.Stop()
	for {
		held, err := s.CountClaims(ctx)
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

// newStage starts a recorder and prepares a fleet for n resources. It starts no nodes.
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

// measureFleet runs one part on a new stage, and appends rows for overlapping connections and lost bids.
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
	if record.Ever > 0 { // the recorder sees only websockets
		rows = append(rows, valueRow(p.name+": held twice, ever", n, float64(len(record.Overlaps)), "").exactly(0))
	}
	if all := s.bidsWon + s.bidsLost; all > 0 {
		rows = append(rows, valueRow(p.name+": bids lost", n, 100*s.bidsLost/all, "%").atMost(5))
	}
	return rows, nil
}

func nodeID(i int) string { return fmt.Sprintf("n%d", i+1) }

// populateFirstNode starts the nodes with weights that give the first node nearly all resources, creates the resources,
// and waits until all are held.
func (s *stage) populateFirstNode(ctx context.Context) error {
	if err := s.startNodes(ctx, []string{fmt.Sprintf("--weight=%d", cluster.MaxWeight)}, []string{"--weight=1"}); err != nil {
		return err
	}
	if err := s.putWebsockets(ctx, s.recorded.Address); err != nil {
		return err
	}
	return s.awaitConnections(ctx, 0)
}
