//go:build linux && e2e

package integration

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// Under drm.service, a spec finds a variable of secrets.env. One in drm.env is named in the log, without its value.
func TestServiceFindsSecrets(t *testing.T) {
	t.Parallel()
	h := newExampleHost(t)
	h.must(os.Mkdir(filepath.Join(h.Dir, "secrets"), 0o700))
	h.installFile("secrets.env", strings.Replace(readSystemdFile(t, "secrets.env"), "#CLIENT_SECRET=", "CLIENT_SECRET=right", 1))
	settings := readSystemdFile(t, "drm.env") + "DRM_LISTEN=127.0.0.1:0\nDRM_EGRESS_ALLOW_LOOPBACK=true\nDRM_TTL=1h\n"
	h.installFile("drm.env", settings+"MISPLACED=hunter2\nCLIENT_SECRET=hunter2\nhunter2base64==\n")
	h.must(h.Put(h.ctx, websocketPath("r0"), h.spec("r0", `, "auth": {"type": "bearer", "token": {"from_env": "CLIENT_SECRET"}}`)))

	service := h.startUnit(readSystemdFile(t, "drm.service"), "")
	h.awaitAllHeld(1)
	service.awaitStderr(`drm\.env.*ignored\W+MISPLACED\W+hint.*secrets\.env`)
	h.installFile("drm.env", settings+"export ADDED='hunter2'\n")
	service.sendSignal(syscall.SIGHUP)
	service.awaitStderr(`ignored\W+ADDED\W+hint`)
	service.sendSignal(syscall.SIGTERM)
	service.expectExit(0, "(?s).*", "(?s).*")
	if log := service.readStderr(); strings.Contains(log, "hunter2") {
		t.Errorf("want no value in the log, got:\n%s", log)
	}
}

func TestServiceMayWriteToItsSinkDirectory(t *testing.T) {
	t.Parallel()
	want := "/var/lib/" + findUnitSetting(readSystemdFile(t, "drm.service"), "StateDirectory")
	if got := findUnitSetting(readSystemdFile(t, "drm.env"), "#DRM_SINK_DIR"); got != want {
		t.Errorf("drm.env suggests the directory %q, want %q", got, want)
	}
}
