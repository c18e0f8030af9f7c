package specs

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/drm-cluster/drm/cluster"
)

// resetFilePolicy restores the global file policy when the test ends.
func resetFilePolicy(t *testing.T) {
	t.Helper()
	AllowFiles()
	t.Cleanup(func() {
		filePolicy.mu.Lock()
		defer filePolicy.mu.Unlock()
		filePolicy.protected, filePolicy.allowedDirs = nil, nil
	})
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// A spec cannot read protected files or system files under any name.
func TestSpecsGetNoneOfTheNodesFiles(t *testing.T) {
	resetFilePolicy(t)
	t.Setenv("DRM_PASSWORD", "hush")
	dir := t.TempDir()
	own := filepath.Join(dir, "etc", "drm.env")
	writeFile(t, own, "DRM_PASSWORD=hush")
	writeFile(t, filepath.Join(dir, "token"), "feed")
	KeepFiles("", own)
	at := func(name string) string { return filepath.Join(dir, name) }
	working, err := os.Getwd()
	must(t, err,
		os.Symlink(own, at("link")), os.Symlink("link", at("link-to-link")), os.Symlink(filepath.Dir(own), at("folder")), os.Link(own, at("hard")),
		os.Symlink("/proc/self/environ", at("environ")), os.Symlink("/proc", at("processes")), os.Symlink("/dev/fd", at("open")),
		syscall.Mkfifo(at("pipe"), 0o600))
	opened, err := os.Open(own)
	must(t, err)
	defer opened.Close()
	up := strings.Repeat("../", strings.Count(working, "/"))
	for _, path := range []string{
		own, at("link"), at("link-to-link"), at("folder/drm.env"), at("hard"), at("etc/../etc//drm.env"),
		"/proc/self/environ", fmt.Sprintf("/proc/%d/environ", os.Getpid()), "/proc/thread-self/environ", "//proc/./self/environ", "/tmp/../proc/self/environ",
		"/proc/self/root" + own, "/proc/self/cwd/../../etc/passwd", up + "proc/self/environ", at("environ"), at("processes/self/environ"),
		at("processes/self/root" + own),
		fmt.Sprintf("/dev/fd/%d", opened.Fd()), fmt.Sprintf("/proc/self/fd/%d", opened.Fd()), at(fmt.Sprintf("open/%d", opened.Fd())),
		"/dev/stdin", "/dev/zero", "/sys/kernel/notes", at("pipe"), dir,
	} {
		if text, err := (Secret{file: path}).Read(); err == nil || text != "" || strings.Contains(err.Error(), "hush") {
			t.Errorf("%s as a secret: %q, %v", path, text, err)
		}
	}
	if text, err := (Secret{file: at("token")}).Read(); text != "feed" || err != nil {
		t.Errorf("another file: %q, %v", text, err)
	}
}

// A spec that names a file which no node may read fails validation.
func TestFilesOfTheSystemAreRefusedInSpecs(t *testing.T) {
	var s Secret
	if err := json.Unmarshal([]byte(`{"from_file": "/proc/self/environ"}`), &s); err == nil || !strings.Contains(err.Error(), "below /proc, which no spec may read") {
		t.Errorf("a secret: %v", err)
	}
}

// With allowed directories, files and the targets of symbolic links must be inside them.
func TestFilesMustBeInASecretDir(t *testing.T) {
	resetFilePolicy(t)
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	// The Kubernetes layout: a link to a link into a directory that is replaced atomically.
	writeFile(t, at("secrets/..2026_12/token"), "feed")
	writeFile(t, at("other/token"), "other")
	writeFile(t, at("secrets-not/token"), "no")
	must(t, os.Symlink("..2026_12", at("secrets/..data")), os.Symlink("..data/token", at("secrets/token")),
		os.Symlink(at("secrets"), at("alias")), os.Symlink(at("secrets-not/token"), at("secrets/out")))
	AllowFiles(at("alias"), at("other"))
	for path, want := range map[string]string{
		at("secrets/token"): "feed", at("alias/token"): "feed", at("other/token"): "other",
		at("secrets-not/token"): "", at("secrets/out"): "", at("secrets/../secrets-not/token"): "", at("secrets"): "",
	} {
		text, err := (Secret{file: path}).Read()
		if text != want || (err == nil) != (want != "") {
			t.Errorf("%s: %q, %v; want %q", path, text, err, want)
		}
	}
	AllowFiles(at("secrets"))
	if _, err := (Secret{file: at("other/token")}).Read(); err == nil || !strings.Contains(err.Error(), "--secret-dir") {
		t.Errorf("a directory that is no longer named: %v", err)
	}
}

// While directories are unrestricted, the files that a resource reads are logged.
func TestUnrestrictedFilesAreLogged(t *testing.T) {
	resetFilePolicy(t)
	var log strings.Builder
	logger := slog.New(slog.NewTextHandler(&log, nil))
	claim := cluster.Claim{Key: cluster.Key{Kind: "redis", ID: "r"}, Spec: []byte(`{"tls": {"ca_file": "/ca"}, "sinks": [{"auth": {"from_file": "/t"}}], "from_file": 1}`)}
	TellFiles(claim, logger)
	if !strings.Contains(log.String(), `kind=redis resource=r files="/ca, /t"`) {
		t.Errorf("told: %s", log.String())
	}
	logged := log.Len()
	TellFiles(cluster.Claim{Spec: []byte(`{"url": "x"}`)}, logger)
	TellFiles(claim, logger)
	TellFiles(cluster.Claim{Spec: []byte(`{"from_file": "/in-the-same-directory"}`)}, logger)
	AllowFiles("/run/secrets")
	TellFiles(claim, logger)
	if log.Len() != logged {
		t.Errorf("logged an unexpected file: %s", log.String()[logged:])
	}
}

// Accounts that have a directory each don't fill the log.
func TestLoggedDirectoriesAreLimited(t *testing.T) {
	resetFilePolicy(t)
	var log strings.Builder
	for i := range 1000 {
		TellFiles(cluster.Claim{Spec: fmt.Appendf(nil, `{"from_file": "/%d/token"}`, i)}, slog.New(slog.NewTextHandler(&log, nil)))
	}
	if got := strings.Count(log.String(), "\n"); got != maxLoggedDirs {
		t.Errorf("want %d warnings, got %d", maxLoggedDirs, got)
	}
}
