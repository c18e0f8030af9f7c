//go:build linux

package integration

import (
	"bufio"
	"context"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/test/etcdtest"
	"github.com/drm-cluster/drm/test/recorder"
)

// A node whose standard error is a full pipe reconnects, and its supervisor gives its leases back and exits.
func TestALogThatNobodyReads(t *testing.T) {
	t.Parallel()
	w := newWorld(t, etcdtest.Start(t).Endpoints(), noExpiry)
	w.Prepare = func(_ string, cmd *exec.Cmd) { cmd.Stderr = fullPipe(t) }
	w.populate(1, 5)
	at := time.Now()
	w.rec.HangUp(func(recorder.Conn) bool { return true })
	w.wait("all are open again", func(r recorder.Record) bool { return r.Ever >= 10 && r.Open == 5 })
	w.redialled = 5
	w.start("n2")
	lost := w.heldBy("n1")
	w.node(0).Worker.Kill()
	w.reopened(lost, 5, at)
	if code, err := w.node(0).End(w.ctx); err != nil || code != 128+int(syscall.SIGKILL) {
		t.Errorf("the supervisor ended with code %d: %v", code, err)
	}
}

// A machine that is lost is handed resources until that is noticed. A drain must not take them for running.
func TestDrainOntoALostMachine(t *testing.T) {
	t.Parallel()
	w := onEtcd(t, 1, 3, noExpiry)
	w.must(w.Put(w.ctx, "cordons/n2", ""))
	w.start("n2").Lose()
	w.must(w.Delete(w.ctx, "cordons/n2"))
	ctx, cancel := context.WithTimeout(w.ctx, within)
	defer cancel()
	drain := exec.CommandContext(ctx, program, "drain", "n1", "--endpoints="+w.Client.Endpoints()[0])
	progress, err := drain.StderrPipe()
	w.must(err)
	w.must(drain.Start())
	waits := false
	for lines := bufio.NewScanner(progress); !waits && lines.Scan(); {
		waits = strings.Contains(lines.Text(), "no recent lease renewal from n2")
	}
	_ = drain.Process.Kill()
	if err := drain.Wait(); !waits {
		t.Errorf("the drain has not waited for a live holder: %v", err)
	}
}

func TestLocksAreListed(t *testing.T) {
	t.Parallel()
	w := onEtcd(t, 1, 1)
	var listed struct{ Items []control.Lock }
	for waiters, id := range []string{"first", "second", "third"} {
		node, err := drm.Open(w.ctx, drm.Options{ID: id, Endpoints: w.Client.Endpoints(), TTL: time.Hour})
		w.must(err)
		defer node.Close()
		go func() {
			_ = node.Lock(w.ctx, "migrate", func(ctx context.Context, _ int64) error { <-ctx.Done(); return nil })
		}()
		w.eventually("the API lists "+id, func() (bool, string) {
			w.must(w.node(0).Get(w.ctx, "/v1/locks", &listed))
			return len(listed.Items) == 1 && len(listed.Items[0].Waiters) == waiters, "it is missing"
		})
	}
	if lock := listed.Items[0]; lock.Name != "migrate" || lock.Holder.Node != "first" || lock.Waiters[1].Node != "third" {
		t.Errorf("the API lists %+v", lock)
	}
	for _, args := range []string{"get", "get locks", "get lock/migrate"} {
		out, code := w.operate(strings.Fields(args)...)
		if code != 0 || !regexp.MustCompile(`(?m)^LOCK +HOLDER +ASKED +WAITERS\nmigrate +first +.+ second, third$`).MatchString(out) {
			t.Errorf("drm %s: code %d\n%s", args, code, out)
		}
	}
}
