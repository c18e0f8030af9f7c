package websocket

import (
	"errors"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/resources"
)

// A server whose packets no longer arrive, nor ours there, is noticed within interval and timeout, though no reset
// tells of it and all that we write is taken by the kernel. This runs in a network of its own, whose only link goes
// down.
func TestHalfOpen(t *testing.T) {
	t.Parallel()
	const inside = "DRM_TEST_OWN_NETWORK"
	if os.Getenv(inside) == "" {
		inOwnNetwork(t, inside)
		return
	}
	ip(t, "link set lo up")
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) { _ = readUntilClosed(conn) })
	h := start(t, url, quickPing+`, "reconnect": {"initial": "1m", "jitter": "none"}`)
	h.awaitState(resources.StateConnected)
	ip(t, "link set lo down")
	h.awaitError(resources.StateSilent, "ping.timeout")
	ip(t, "link set lo up") // so that the server hears that we have gone
}

// inOwnNetwork runs this test again, in a process that has a network of its own.
func inOwnNetwork(t *testing.T, variable string) {
	t.Helper()
	if _, err := exec.LookPath("ip"); err != nil || os.Geteuid() != 0 {
		t.Skip("a network of its own takes root, and ip of iproute2")
	}
	runtime.LockOSThread() // the signal below comes when the thread ends that has started the process
	defer runtime.UnlockOSThread()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), variable+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	out, err := cmd.CombinedOutput()
	if errors.Is(err, os.ErrPermission) {
		t.Skipf("this machine lets nobody have a network of his own: %v", err)
	}
	if err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}

func ip(t *testing.T, args string) {
	t.Helper()
	if out, err := exec.Command("ip", strings.Fields(args)...).CombinedOutput(); err != nil {
		t.Fatalf("ip %s: %v: %s", args, err, out)
	}
}
