package node

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node/logs"
	"github.com/drm-cluster/drm/lease"
)

// WaitPolicy is called with the error of each failed check of etcd at a node's start. It reports whether to check
// again, and returns the error with advice for the user.
type WaitPolicy func(err error) (retry bool, explained error)

// WaitWhileUnreachable is the WaitPolicy of the library: it waits through outages and alarms, and fails on
// configuration errors.
func WaitWhileUnreachable(endpoints []string) WaitPolicy {
	return func(err error) (bool, error) {
		if errors.Is(err, lease.ErrUnfit) || errors.Is(err, lease.ErrAlarm) || errors.Is(err, cluster.ErrRefused) {
			return errors.Is(err, lease.ErrAlarm), err
		}
		if errors.Is(err, lease.ErrClustersDiffer) {
			return true, err // a member that returns breaks the tie
		}
		if errors.Is(err, certs.ErrRefused) {
			return false, err
		}
		badTLS := strings.Contains(err.Error(), ": tls: ") // gRPC keeps only the text of a handshake error
		return !badTLS, fmt.Errorf("etcd can't be reached at %s; start it, or name its members in Options.Endpoints or ETCDCTL_ENDPOINTS: %w",
			strings.Join(endpoints, ","), err)
	}
}

// checkEtcd returns an error unless a node can work with etcd.
func (n *Node) checkEtcd(ctx context.Context) error {
	if n.etcd == nil || n.cfg.SkipCheck {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if _, err := n.store.Read(ctx, cluster.UsedPath); err == nil || n.etcd == nil {
			return err
		}
	}
	warnings, err := n.etcd.Check(ctx)
	for _, w := range warnings {
		n.log.Warn(w)
	}
	return err
}

// startWaiting checks etcd in the background until AwaitEtcd has a result, or the node is closed.
func (n *Node) startWaiting() {
	ctx, cancel := context.WithCancel(context.Background())
	n.cleanup = append(n.cleanup, func() { cancel(); <-n.checked })
	go func() {
		defer close(n.checked)
		n.checkErr = n.repeatCheck(ctx)
		if n.checkErr == nil && n.cfg.WarnOfServer != nil {
			n.checkServer(ctx)
		}
	}()
}

// checkServer calls Config.WarnOfServer.
func (n *Node) checkServer(ctx context.Context) {
	warnings, _ := n.etcd.CheckServer(ctx) // the next request reports an outage or an alarm
	for _, w := range warnings {
		n.cfg.WarnOfServer(w)
	}
}

// repeatCheck checks etcd every second for as long as Config.WaitForEtcd allows. It logs each distinct error once.
func (n *Node) repeatCheck(ctx context.Context) error {
	logged, digits := map[string]bool{}, regexp.MustCompile(`\d+`)
	for {
		err := n.checkEtcd(ctx)
		if ctx.Err() != nil {
			return lease.ErrClosed
		}
		if err == nil {
			if len(logged) > 0 {
				n.log.Info("etcd is reachable", "waited", time.Since(n.openedAt).Round(time.Millisecond))
			}
			return nil
		}
		retry, err := n.cfg.WaitForEtcd(err)
		if !retry {
			return err
		}
		log := n.log.Debug
		if text := digits.ReplaceAllString(err.Error(), ""); !logged[text] { // local ports differ between attempts
			logged[text], log = true, n.log.Warn
		}
		log("waiting for etcd", "err", err)
		_ = times.Sleep(ctx, time.Second) // the next check notices if ctx has ended
	}
}

// AwaitEtcd returns nil once etcd has passed the startup check, or the error that Config.WaitForEtcd did not retry. It
// also returns when ctx ends or the node is closed.
func (n *Node) AwaitEtcd(ctx context.Context) error {
	if times.IsClosed(n.checked) {
		return n.checkErr
	}
	select {
	case <-n.checked:
		return n.checkErr
	case <-n.closed:
		return lease.ErrClosed
	case <-ctx.Done():
		return fmt.Errorf("wait for etcd: %w", context.Cause(ctx))
	}
}

// probeTimeout bounds each request to etcd that a probe or a scrape makes. It is below one second, which is Kubernetes'
// default timeout for a probe, and the shortest that is usual for a scrape.
const probeTimeout = 700 * time.Millisecond

var errNoAnswer = fmt.Errorf("etcd has not answered within %v; check that it is reachable and has a leader", probeTimeout)

// checkOpen returns an error unless etcd has passed the startup check and the node is still open. It doesn't block.
func (n *Node) checkOpen() error {
	switch {
	case n.isClosed():
		return errors.New("the node is closed")
	case !times.IsClosed(n.checked):
		return errors.New("the node is waiting for etcd; see its log")
	}
	return n.checkErr
}

// configureLibraryClient makes a client wait for etcd before it publishes, and end its watches when the node is closed.
func (n *Node) configureLibraryClient(cfg *control.Config) {
	cfg.Store = closableStore{cfg.Store, n}
	cfg.Publish = func(ctx context.Context, all []events.Event, isAdmitted bool) []events.Receipt {
		if err := n.AwaitEtcd(ctx); err != nil {
			return slices.Repeat([]events.Receipt{{Err: err}}, len(all))
		}
		return n.publishEvents(ctx, all, isAdmitted)
	}
	cfg.TopicFull = func(ctx context.Context, topic string) error {
		if err := n.AwaitEtcd(ctx); err != nil {
			return err
		}
		return n.topicFull(ctx, topic)
	}
}

// closableStore ends WatchRecords when the node is closed, because the store of drmtest outlives its node.
type closableStore struct {
	control.Store
	node *Node
}

func (s closableStore) WatchRecords(ctx context.Context, see func(control.Step) bool) error {
	var closed error
	err := s.Store.WatchRecords(ctx, func(step control.Step) bool {
		if s.node.isClosed() {
			closed = lease.ErrClosed
		}
		return closed == nil && see(step)
	})
	return errors.Join(closed, err)
}

// trackOutage passes the result of a request to etcd on to n.outage, once the node has started.
func (n *Node) trackOutage(took time.Duration, err error) {
	switch {
	case !times.IsClosed(n.checked):
	case err == nil, n.isLoginRefused(): // package lease logs a refused login
		n.outage.RecordAnswer()
	case took >= logs.OutageAfter && errors.Is(err, context.DeadlineExceeded):
		n.outage.RecordFailure(err)
	}
}

// isLoginRefused reports whether etcd is reachable but refuses the node's credentials.
func (n *Node) isLoginRefused() bool {
	err := n.etcd.Trouble()
	return err != nil && !errors.Is(err, lease.ErrAlarm) && !errors.Is(err, certs.ErrRefused)
}

// readEndpointErrors returns lease.Store.EndpointErrors, or nil for a store in memory.
func (n *Node) readEndpointErrors() map[string]error {
	if n.etcd == nil {
		return nil
	}
	return n.etcd.EndpointErrors()
}

// spacePollInterval is how often a node reads etcd's database size. The database takes minutes to fill at the fastest.
const spacePollInterval = 15 * time.Second

// pollSpace exports etcd's database size and quota as metrics until ctx ends. A full etcd accepts no claims.
func (n *Node) pollSpace(ctx context.Context) error {
	ticker := time.NewTicker(spacePollInterval)
	defer ticker.Stop()
	for {
		// A failed request is counted like any other, and the metrics keep their last values.
		if space, err := n.etcd.Space(ctx); err == nil {
			n.metrics.Space(space.Used, space.File, space.Quota)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}
