//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/pkg/v3/proxy"
	"go.uber.org/zap"

	"github.com/drm-cluster/drm/test/ports"
)

// fault is an event that hits the holder of a lock while a second wrapper waits for that lock.
type fault struct {
	title     string
	trap      string // arguments of sh's trap in the holder's command
	needsEtcd bool
	inject    func(holder *job, link proxy.Server)
}

// listFaults returns the rows of the overlap table. A slow command takes longer than the TTL to stop.
func listFaults(ttl time.Duration) []fault {
	slowTitle := fmt.Sprintf("; the command needs %.0f s to stop", 1.5*ttl.Seconds())
	slowTrap := fmt.Sprintf(`'trap "" TERM; kill $!; sleep %.0f; exit' TERM`, 1.5*ttl.Seconds())
	return []fault{
		{title: "all of the wrapper's processes are killed", inject: func(j *job, _ proxy.Server) {
			pids := j.listWrapperProcesses()
			signalAll(pids, syscall.SIGSTOP) // so that none reacts to the death of another
			signalAll(pids, syscall.SIGKILL)
		}},
		{title: "all of the wrapper's processes are frozen", inject: func(j *job, _ proxy.Server) {
			signalAll(j.listWrapperProcesses(), syscall.SIGSTOP)
		}},
		{title: "the wrapper is cut off from etcd", needsEtcd: true, inject: func(_ *job, link proxy.Server) {
			link.BlackholeTx()
			link.BlackholeRx()
		}},
		{title: "SIGTERM to the wrapper" + slowTitle, trap: slowTrap, inject: func(j *job, _ proxy.Server) {
			_ = j.cmd.Process.Signal(syscall.SIGTERM)
		}},
		{title: "SIGTERM to every process, as from systemd" + slowTitle, trap: slowTrap, inject: func(j *job, _ proxy.Server) {
			signalAll(slices.Concat([]int{j.shell}, j.listProcesses()), syscall.SIGTERM) // the shell before its child
		}},
		{title: "the command exits and leaves a child", trap: "'exit 0' USR1", inject: func(j *job, _ proxy.Server) {
			_ = syscall.Kill(j.shell, syscall.SIGUSR1)
		}},
	}
}

// measureOverlaps runs every fault with every wrapper. The trials mostly wait, so they run concurrently.
func measureOverlaps(ctx context.Context, s *stage) ([]row, error) {
	wrappers, err := s.findEtcdWrappers(ctx)
	if err != nil {
		return nil, err
	}
	flock, err := exec.LookPath("flock")
	if err != nil {
		return nil, fmt.Errorf("find flock, which is part of util-linux: %w", err)
	}
	wrappers = append(wrappers, wrapper{title: "flock", program: flock, local: true, args: func(_, lock string) []string {
		return []string{filepath.Join(s.Dir, lock)}
	}})
	faults := listFaults(s.b.ttl)
	rows := make([]row, len(faults)*len(wrappers))
	errs := make([]error, len(rows))
	var trials sync.WaitGroup
	for i := range rows {
		f, w := faults[i/len(wrappers)], wrappers[i%len(wrappers)]
		rows[i] = row{What: f.title, Resources: 1, Unit: "s", Column: "`" + w.title + "`", Baseline: w.program != s.Program}
		if !rows[i].Baseline {
			rows[i] = rows[i].exactly(0)
		}
		if w.local {
			rows[i].Column += " (one machine only)"
		}
		if w.local && f.needsEtcd {
			rows[i].Cell = "does not apply"
			continue
		}
		trials.Go(func() {
			result, err := s.runTrial(ctx, w, f, fmt.Sprintf("job%d", i))
			if err != nil {
				errs[i] = fmt.Errorf("%s, %s: %w", w.title, f.title, err)
			}
			rows[i].Value, rows[i].Cell = result.overlap().Seconds(), result.String()
		})
	}
	trials.Wait()
	return rows, errors.Join(errs...)
}

// trial holds times since the fault. An event that was not seen has the time watched.
type trial struct{ firstEnded, secondStarted, watched time.Duration }

func (t trial) overlap() time.Duration { return max(0, t.firstEnded-t.secondStarted) }

func (t trial) String() string {
	start := fmt.Sprintf("second starts at %.1f s", t.secondStarted.Seconds())
	if t.secondStarted == t.watched {
		start = fmt.Sprintf("no second within %.0f s", t.watched.Seconds())
	}
	switch running := t.firstEnded == t.watched; {
	case t.overlap() == 0 && running:
		return "no overlap; first keeps running, " + start
	case t.overlap() == 0:
		return "no overlap; " + start
	case running:
		return fmt.Sprintf("**overlap of %.0f s, ongoing**; %s", t.overlap().Seconds(), start)
	}
	return fmt.Sprintf("**overlap of %s s**; %s", number(t.overlap().Seconds()), start)
}

// runTrial starts a holder and a waiter of the lock, injects the fault, and watches both commands for four TTLs.
func (s *stage) runTrial(ctx context.Context, w wrapper, f fault, lock string) (trial, error) {
	endpoint, watch := s.Client.Endpoints()[0], 4*s.b.ttl
	link, linkEndpoint, err := startProxy(endpoint)
	if err != nil {
		return trial{}, err
	}
	defer link.Close()
	first, err := s.startJob(ctx, w, linkEndpoint, lock, f.trap)
	if err != nil {
		return trial{}, err
	}
	defer first.close()
	if err := pollUntil(ctx, func() (bool, error) { return first.pollStarted(), first.checkWrapper() }); err != nil {
		return trial{}, err
	}
	second, err := s.startJob(ctx, w, endpoint, lock, "")
	if err != nil {
		return trial{}, err
	}
	defer second.close()
	if err := calm(ctx, s.b.ttl); err != nil { // the waiter queues, and the holder renews its lease
		return trial{}, err
	}
	if second.pollStarted() || first.pollEnded() {
		return trial{}, errors.New("the lock was released before the fault")
	}
	t, began := trial{firstEnded: watch, secondStarted: watch, watched: watch}, time.Now()
	f.inject(first, link)
	err = pollUntil(ctx, func() (bool, error) {
		// In this order, an overlap is reported only if the first command was alive after the second had started.
		now := time.Since(began)
		if second.pollStarted() {
			t.secondStarted = min(t.secondStarted, now)
		}
		if first.pollEnded() {
			t.firstEnded = min(t.firstEnded, now)
		}
		return now >= max(t.firstEnded, t.secondStarted), second.checkWrapper()
	})
	return t, err
}

// pollUntil calls done every 2 ms until it returns true or an error.
func pollUntil(ctx context.Context, done func() (bool, error)) error {
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		if err := calm(ctx, 2*time.Millisecond); err != nil {
			return err
		}
	}
}

// startProxy starts a TCP proxy to the etcd at target.
func startProxy(target string) (link proxy.Server, endpoint string, err error) {
	address, _, err := ports.Reserve("127.0.0.1")
	if err != nil {
		return nil, "", err
	}
	link = proxy.NewServer(proxy.ServerConfig{
		Logger: zap.NewNop(),
		From:   url.URL{Scheme: "tcp", Host: address},
		To:     url.URL{Scheme: "tcp", Host: strings.TrimPrefix(target, "http://")},
	})
	select {
	case <-link.Ready():
		return link, "http://" + address, nil
	case err := <-link.Error():
		return nil, "", fmt.Errorf("start proxy: %w", err)
	}
}
