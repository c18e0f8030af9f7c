//go:build linux && e2e

package integration

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/long"
)

// startAsDrm starts a script without the login of newShell. The test ends it.
func (s *site) startAsDrm(script string) (cmd *exec.Cmd, exited <-chan struct{}) {
	cmd, done := s.newShell(s.t.Context(), "drm", "unset ETCDCTL_USER DRM_TOKEN; "+script), make(chan struct{})
	cmd.Stderr = new(strings.Builder)
	s.must(cmd.Start())
	go func() {
		defer close(done)
		_ = cmd.Wait() // the test reads the exit code
	}()
	s.t.Cleanup(func() { <-done })
	return cmd, done
}

func (s *site) changePassword(password string) {
	_, err := s.Client.UserChangePassword(s.ctx, "drm", password)
	s.must(err)
}

// The manual's rotation needs no signal, neither for a schedule nor for the supervisor that releases its lock.
func TestANewPasswordIsReadFromTheEnvFile(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	setPassword := func(password string) {
		s.must(os.WriteFile(filepath.Join(s.shellDir, "drm.env"), []byte("DRM_USER=drm\nDRM_PASSWORD="+password+"\n"), 0o600))
	}
	setPassword("pass")
	s.startAsDrm(`exec drm exec tick --env-file drm.env --ttl 1h --cron '@every 1s' -- touch ran`)
	s.startAsDrm(`exec drm exec held --env-file drm.env --ttl 1h -- sh -c 'echo $PPID >worker; exec sleep infinity'`)
	s.awaitOutput("rm ran && echo yes", "yes")
	s.awaitOutput("cat worker", `^\d+\n$`)

	setPassword("new")
	s.changePassword("new")
	for range 2 { // the first run may have begun with the old password
		s.awaitOutput("rm ran && echo yes", "yes")
	}
	s.expectShell("root", "kill -9 $(cat worker)", 0, "")
	s.awaitOutput("etcdctl get --prefix /drm/turns/held/ --keys-only", "^$")
}

// A password in the environment changes only with a restart, so a process that has no port to show the problem exits.
func TestAProcessWithoutAPortExitsWhenItsLoginStaysRefused(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	s := newSite(t, 1)
	commands, exits := map[string]*exec.Cmd{}, map[string]<-chan struct{}{}
	for _, args := range []string{"exec tick --cron '@every 1s' -- touch ran", "work job --node w --drain-timeout 1s -- true"} {
		commands[args], exits[args] = s.startAsDrm("DRM_USER=drm:pass DRM_WAIT_FOR_ETCD=forever exec drm " + args)
	}
	withPort := s.startNode("n1")
	s.awaitOutput("ls ran", "^ran")
	s.awaitOutput("drm nodes", `(?m)^w `)
	s.changePassword("new")
	for args, cmd := range commands {
		select {
		case <-exits[args]:
		case <-s.ctx.Done():
			t.Fatalf("drm %s is still running; want it to exit", args)
		}
		if code, log := cmd.ProcessState.ExitCode(), cmd.Stderr.(*strings.Builder).String(); code != 69 || !strings.Contains(log, "a restart reads the settings again") {
			t.Errorf("drm %s has exited with %d; want 69, and the reason:\n%s", args, code, log)
		}
	}
	if !withPort.Worker.Running() {
		t.Errorf("the node with a port has exited; want it to report the problem there:\n%s", withPort.Tail())
	}
}
