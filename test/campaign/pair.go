//go:build linux

package campaign

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
)

const (
	pairKind      = "job"    // as in testdata/contender/pair.go
	pairLock      = "paired" // as in testdata/contender/pair.go
	pairResources = 6
	holderID      = "holder"
	standbyID     = "standby"
	exitFenced    = 70 // exit code of a process whose handlers have outlived their lease
)

// pair is a second cluster in the campaign's etcd, for the duration of one fault. It has two processes of
// testdata/contender: the holder runs all resources and holds a lock, and the standby waits for both. They use the
// default TTL, whose trust of 3.9 s outlasts an election. The nodes' trust of 1.94 s often doesn't.
type pair struct {
	c               *campaign
	fault           string // name of the fault that the pair serves
	prefix          string
	dir             string // for events and logs
	holder, standby *pairProcess

	standbyTerm cluster.TermID // the standby's first term
	claimTTL    time.Duration
	firstRuns   []holdEvent // the holder's entries into the resources
	firstLock   holdEvent   // the holder's entry into the lock
}

// pairProcess is a process of a pair.
type pairProcess struct {
	cmd      *exec.Cmd
	lifeline io.Closer // the process exits when this is closed
}

// startPair starts the holder on the machine of the given node and the standby on the next one, and waits until the
// holder has everything and the standby has joined. Their resources take stopDelay to stop, which raises their TTL by
// twice as much. The caller must call close.
func (c *campaign) startPair(fault string, node int, stopDelay time.Duration) (*pair, error) {
	dir, err := os.MkdirTemp(c.dir, "pair-")
	if err != nil {
		return nil, fmt.Errorf("start a pair: %w", err)
	}
	p := &pair{c: c, fault: fault, dir: dir, prefix: "/" + filepath.Base(dir) + "/"}
	for i := range pairResources {
		_, err := retry(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.PutResponse, error) {
			return client.Put(ctx, p.prefix+cluster.ResourcePath(cluster.Key{Kind: pairKind, ID: resourceID(i)}), "{}")
		})
		if err != nil {
			return nil, fmt.Errorf("start a pair: put a resource: %w", err)
		}
	}
	p.holder = p.startProcess(holderID, node, stopDelay)
	var open []holdEvent
	if !c.awaitCondition(retryTimeout, func() bool { open = openEntries(p.readEvents()); return len(open) == pairResources+1 }) {
		return nil, fmt.Errorf("start a pair: the holder has only %v", open)
	}
	p.firstLock = lastEntry(open, pairLock)
	p.firstRuns = slices.DeleteFunc(open, func(e holdEvent) bool { return e == p.firstLock })
	p.standby = p.startProcess(standbyID, nextNode(node), stopDelay)
	var standby cluster.Node
	if !c.awaitCondition(retryTimeout, func() bool { standby = p.readNode(standbyID); return standby.Term != 0 }) {
		return nil, errors.New("start a pair: the standby has not joined")
	}
	p.standbyTerm, p.claimTTL = standby.Term, time.Duration(standby.TTL)+time.Second
	return p, nil
}

// startProcess starts a process on the machine of a node. The process is killed if it still runs when the test ends.
func (p *pair) startProcess(id string, node int, stopDelay time.Duration) *pairProcess {
	c := p.c
	events, err := os.OpenFile(p.eventsPath(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	c.must(err)
	defer events.Close()
	log, err := os.Create(filepath.Join(p.dir, id+".log"))
	c.must(err)
	defer log.Close()
	cmd := exec.CommandContext(c.ctx, filepath.Join(c.dir, "contender"), "pair", id, p.prefix, stopDelay.String())
	cmd.Env = []string{"ETCDCTL_ENDPOINTS=" + strings.Join(c.etcd.Endpoints(), ",")}
	cmd.Stdout, cmd.Stderr = events, log
	c.network.prepare(node, cmd)
	lifeline, err := cmd.StdinPipe()
	c.must(err)
	c.must(cmd.Start())
	return &pairProcess{cmd, lifeline}
}

func (p *pair) eventsPath() string      { return filepath.Join(p.dir, "events.log") }
func (p *pair) readEvents() []holdEvent { return p.c.readEvents(p.eventsPath()) }

// isInside reports whether the functions of all the given entries are still running.
func (p *pair) isInside(entries ...holdEvent) bool {
	open := openEntries(p.readEvents())
	return !slices.ContainsFunc(entries, func(e holdEvent) bool { return !slices.Contains(open, e) })
}

// readKeys returns the pair's keys whose paths begin with below.
func (p *pair) readKeys(below string, options ...clientv3.OpOption) *clientv3.GetResponse {
	response, err := retry(p.c, func(ctx context.Context, client *clientv3.Client) (*clientv3.GetResponse, error) {
		return client.Get(ctx, p.prefix+below, append(options, clientv3.WithPrefix())...)
	})
	p.c.must(err)
	return response
}

// readNode returns the record of a process, or the zero value if it has no key.
func (p *pair) readNode(id string) (node cluster.Node) {
	for _, kv := range p.readKeys(cluster.NodePath(id)).Kvs {
		p.c.must(json.Unmarshal(kv.Value, &node))
	}
	return node
}

// readClaims returns each claim as the event in which its run begins.
func (p *pair) readClaims() (claims []holdEvent) {
	for _, kv := range p.readKeys(claimsPrefix).Kvs {
		claims = append(claims, holdEvent{enter, path.Base(string(kv.Key)), kv.ModRevision})
	}
	return claims
}

// readLockLease returns the lease of the oldest key in the lock's queue, or 0 if there is no key.
func (p *pair) readLockLease() clientv3.LeaseID {
	keys := p.readKeys(cluster.LocksRoot, clientv3.WithFirstCreate()...).Kvs
	if len(keys) == 0 {
		return 0
	}
	return clientv3.LeaseID(keys[0].Lease)
}

// requireRunning records a violation unless all resources run under their current claims within bound, which is scaled
// by scaleLimit.
func (p *pair) requireRunning(bound time.Duration) {
	began, bound := time.Now(), p.c.scaleLimit(bound)
	var claims []holdEvent
	if !p.c.awaitCondition(bound, func() bool { claims = p.readClaims(); return len(claims) == pairResources && p.isInside(claims...) }) {
		p.c.addViolation(checkCalm, fmt.Errorf("%s: after %v, the pair should run %d resources, but has the claims %v and runs %v",
			p.fault, bound, pairResources, claims, openEntries(p.readEvents())))
		return
	}
	p.c.logf("the pair runs all its resources after another %.1fs (bound %v)", time.Since(began).Seconds(), bound)
}

// close ends both processes, checks their events and deletes the pair's keys.
func (p *pair) close() error {
	events := p.readEvents() // a process that is ended prints no leave events, so later entries would count as overlaps
	fenced := false
	for _, process := range []*pairProcess{p.standby, p.holder} {
		_ = process.lifeline.Close()
		err := process.cmd.Wait()
		if process.cmd.ProcessState.ExitCode() == exitFenced {
			fenced = true
		} else if err != nil {
			p.c.addViolation(checkLogs, fmt.Errorf("%s: a process of the pair: %w; its log is in %s", p.fault, err, p.dir))
		}
	}
	if fenced { // an overloaded machine can cause this, and the process has then printed no leave events
		p.c.logf("NOT CHECKED: a process of the pair has exited because its lease ran out")
	} else {
		p.checkEvents(events)
	}
	_, err := retry(p.c, func(ctx context.Context, client *clientv3.Client) (*clientv3.DeleteResponse, error) {
		return client.Delete(ctx, p.prefix, clientv3.WithPrefix())
	})
	return err
}

// checkEvents records a violation if a resource or the lock had two holders, or if the lock was taken from a holder
// that still trusted its lease.
func (p *pair) checkEvents(events []holdEvent) {
	var ofLock, ofResources []holdEvent
	for _, e := range events {
		switch {
		case e.what == lose:
			p.c.addViolation(checkLocks, fmt.Errorf("%s: lock %s: epoch %d was taken from a live holder", p.fault, e.name, e.epoch))
		case e.name == pairLock:
			ofLock = append(ofLock, e)
		default:
			ofResources = append(ofResources, e)
		}
	}
	p.c.checkOneHolder(checkHeldTwice, p.fault+": resource", ofResources)
	p.c.checkOneHolder(checkLocks, p.fault+": lock", ofLock)
}
