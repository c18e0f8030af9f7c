package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
)

// A singleton is the resource singleton/NAME. Its spec requires a label that only the nodes which declare it have, and
// those nodes create the resource whenever it is missing.
const (
	// SingletonKind is the kind of all singletons.
	SingletonKind = "singleton"
	// SingletonLabel and a name make the label of the nodes that declare that singleton.
	SingletonLabel = "drm.singleton."
)

// singletons is the runner of the kind singleton.
type singletons struct {
	node    *Node
	runners map[string]cluster.Runner // by name
	leaving <-chan struct{}           // closed when the context of Node.Run ends
}

// Singleton declares a singleton. It panics as Handle does.
func (n *Node) Singleton(name string, runner cluster.Runner) {
	s := &n.singletons
	n.checkRegistration("declare singleton", name, s.runners, runner)
	if s.runners == nil {
		n.Handle(SingletonKind, s)
		s.node, s.runners = n, map[string]cluster.Runner{}
	}
	s.runners[name] = runner
}

// addLabels adds the label of each declared singleton.
func (s *singletons) addLabels(labels map[string]string) {
	for name := range s.runners {
		labels[SingletonLabel+name] = "true"
	}
}

// Check implements cluster.Runner.
func (*singletons) Check(json.RawMessage) error { return nil }

// undeclaredError makes a singleton move to another node: see cluster.IsNotHere.
type undeclaredError struct{}

func (undeclaredError) Error() string { return "this process doesn't declare the singleton" }
func (undeclaredError) NotHere() bool { return true }

// Run implements cluster.Runner.
func (s *singletons) Run(ctx context.Context, c cluster.Claim) error {
	runner := s.runners[c.Key.ID]
	if runner == nil { // the spec was replaced by one without the label
		return undeclaredError{}
	}
	if err := runner.Run(ctx, c); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
	case <-s.leaving: // the singleton stopped with the program, and must continue on another node
		<-ctx.Done()
	default:
		s.node.log.Warn("a singleton has returned nil, so it is done and no process will run it again",
			"kind", SingletonKind, "resource", c.Key.ID, "hint", "drm restart runs it again with its saved values")
	}
	return nil
}

// createMissing creates the resource of each singleton that the node's view lacks, every second until ctx ends.
func (s *singletons) createMissing(ctx context.Context) error {
	for warned := false; len(s.runners) > 0 && ctx.Err() == nil; {
		for name := range s.runners {
			key := cluster.Key{Kind: SingletonKind, ID: name}
			if info, _, err := s.node.loop.Load().Resource(ctx, key); err != nil || info.SpecRev != 0 {
				continue
			}
			spec := fmt.Appendf(nil, `{"requires":{%q:"true"}}`, SingletonLabel+name)
			_, err := s.node.control.Replace(ctx, cluster.Record{Path: cluster.ResourcePath(key)}, spec)
			refused := errors.Is(err, cluster.ErrRefused) // the node logs an outage
			if refused && !warned {
				s.node.log.Warn("a singleton can't be created; retrying", "kind", SingletonKind, "resource", name, "err", err)
			}
			warned = refused
		}
		_ = times.Sleep(ctx, time.Second) // the loop checks ctx
	}
	return nil
}
