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

	"github.com/drm-cluster/drm/internal/control"
)

// A half-open connection is detected within the ping interval and timeout, although there is no reset and the kernel
// accepts all writes. The test runs in its own network namespace and takes its only link down.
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
	h.awaitState(control.StateConnected)
	ip(t, "link set lo down")
	h.awaitError(control.StateSilent, "ping.timeout")
	ip(t, "link set lo up") // so that the server sees the disconnect
}

// inOwnNetwork reruns the test in a child process with its own network namespace.
func inOwnNetwork(t *testing.T, variable string) {
	t.Helper()
	if _, err := exec.LookPath("ip"); err != nil || os.Geteuid() != 0 {
		t.Skip("a network of its own takes root, and ip of iproute2")
	}
	runtime.LockOSThread() // the signal below is sent when the thread that started the child exits
	defer runtime.UnlockOSThread()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), variable+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	out, err := cmd.CombinedOutput()
	if errors.Is(err, os.ErrPermission) {
		t.Skipf("this machine does not allow network namespaces: %v", err)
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
