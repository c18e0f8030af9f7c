//go:build linux

package campaign

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

// buildContender builds testdata/contender into dir, with the flags that drm is built with.
func buildContender(dir string, flags []string) error {
	args := slices.Concat([]string{"build", "-ldflags=-s -w", "-buildvcs=false", "-o", dir}, flags, []string{"./testdata/contender"})
	if out, err := exec.Command("go", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("build the lock contender: %w\n%s", err, out)
	}
	return nil
}

// startContenders starts a lock contender with each node's network namespace and clock. Each contender holds a lock of
// its own, for which its neighbour waits, and all take turns at one shared lock. They append to one file, so its lines
// are in the order of the events.
func (c *campaign) startContenders() {
	events, err := os.OpenFile(c.lockEventsPath(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	c.must(err)
	defer events.Close()
	log, err := os.Create(filepath.Join(c.dir, "contenders.log"))
	c.must(err)
	defer log.Close()
	lifeline, hold, err := os.Pipe()
	c.must(err)
	defer lifeline.Close()
	var running sync.WaitGroup
	c.stopContenders = func() {
		_ = hold.Close()
		running.Wait()
	}
	c.t.Cleanup(c.stopContenders)
	for i := 1; i <= nodeCount; i++ {
		cmd := exec.Command(filepath.Join(c.dir, "contender"), nodeID(i), c.ttl.String(), nodeID(i), nodeID(nextNode(i)))
		cmd.Env = []string{"ETCDCTL_ENDPOINTS=" + strings.Join(c.etcd.Endpoints(), ",")}
		cmd.Stdin, cmd.Stdout, cmd.Stderr = lifeline, events, log
		c.prepareNode(nodeID(i), cmd)
		c.must(cmd.Start())
		running.Go(func() { _ = cmd.Wait() })
	}
}

func (c *campaign) lockEventsPath() string { return filepath.Join(c.dir, "locks.log") }

func (c *campaign) lockEvents() string {
	text, err := os.ReadFile(c.lockEventsPath())
	c.must(err)
	return string(text)
}

// checkLockHistory checks that locks are still handed over after all faults, and that no lock ever had two holders.
func (c *campaign) checkLockHistory() {
	turns := func() int { return strings.Count(c.lockEvents(), "enter busy ") }
	before := turns()
	if !c.awaitCondition(c.scaleLimit(boundRejoin), func() bool { return turns() != before }) {
		c.addViolation(checkLocks, errors.New("locks are no longer handed over"))
	}
	c.stopContenders()
	c.checkOneHolder(checkLocks, "lock", c.readEvents(c.lockEventsPath()))
	c.logf("locks were taken %d times", strings.Count(c.lockEvents(), "enter "))
}
