//go:build linux

package campaign

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"strings"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

// foreignCallers is how many commands run beside a foreign member. Each begins at a random endpoint, so all of them
// miss the foreign one in 4 % of the rounds.
const foreignCallers = 8

// startForeignMember kills a follower, and starts an empty etcd of one member at its address. Nothing may use that
// etcd: neither the running processes, nor a node that restarts in the round, nor a new command.
func startForeignMember(c *campaign, _ injection, rng *rand.Rand) (func() error, error) {
	follower, err := c.pickFollower(rng)
	if err != nil {
		return nil, err
	}
	restart := c.killMembers(follower)
	foreign := c.etcd.Members[follower].StartAlone()
	c.logf("member %d has returned as an etcd of its own", follower)
	for range foreignCallers {
		cmd := exec.CommandContext(c.ctx, c.program, "exec", "foreign", "--endpoints="+strings.Join(c.etcd.Endpoints(), ","), "--", "/bin/true")
		cmd.Env = []string{"GORACE=atexit_sleep_ms=0"}
		if out, err := cmd.CombinedOutput(); err != nil {
			c.logf("drm exec: %v: %s", err, out) // on a busy machine it may find a tie, or lose its lock
		}
	}
	return func() error {
		if err := c.restartNodes(); err != nil {
			return err
		}
		c.checkUnused(foreign)
		foreign.Kill()
		return restart()
	}, nil
}

// checkUnused records a violation if a foreign member has had a write or has a lease.
func (c *campaign) checkUnused(foreign *etcdtest.Member) {
	ctx, cancel := context.WithTimeout(c.ctx, retryTimeout)
	defer cancel()
	leases, err := etcdtest.Client(c.t, []string{foreign.Endpoint}).Leases(ctx)
	c.must(err)
	if writes := leases.GetRevision() - 1; writes > 0 || len(leases.Leases) > 0 {
		c.addViolation(checkForeign, fmt.Errorf("the foreign etcd has had %d writes, and has %d leases", writes, len(leases.Leases)))
	}
}
