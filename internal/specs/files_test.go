package specs

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// resetPolicy gives the global policy its default, also when the test ends.
func resetPolicy(t *testing.T) {
	t.Helper()
	reset := func() {
		policy.mu.Lock()
		defer policy.mu.Unlock()
		policy.protected, policy.dirs, policy.variables = nil, nil, nil
	}
	reset()
	t.Cleanup(reset)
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
	resetPolicy(t)
	AllowAll()
	t.Setenv("DRM_PASSWORD", "hush")
	dir := t.TempDir()
	own := filepath.Join(dir, "etc", "drm.env")
	writeFile(t, own, "DRM_PASSWORD=hush")
	writeFile(t, filepath.Join(dir, "token"), "feed")
	ProtectFiles("", own)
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
	resetPolicy(t)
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
		at("secrets-not/token"): "", at("secrets/out"): "", at("alias/out"): "", at("secrets/../secrets-not/token"): "", at("secrets"): "",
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

// By default a spec reads no file, and learns nothing about one. What the error says to add is enough.
func TestRefusedFileNamesTheDirectoryToAdd(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	at := func(name string) string { return filepath.Join(dir, name) }
	writeFile(t, at("volume/..2026_12/token"), "feed")
	writeFile(t, at("home/.pgpass"), "feed")
	must(t, err, os.Symlink("..2026_12/token", at("volume/token")), os.Symlink(at("home/.pgpass"), at("volume/out")))
	t.Chdir(at("home"))
	for file, add := range map[string]string{
		at("home/.pgpass"): at("home"), at("volume/token"): at("volume"), at("volume/out"): at("home"), ".pgpass": ".",
		at("home/missing"): at("home"), at("missing/token"): at("missing"),
	} {
		resetPolicy(t)
		AllowFiles("") // as from an unset variable
		want := fmt.Sprintf("read secret: specs may not read %s on this node; add %s to --secret-dir (in Go, SecretDirs)", file, add)
		if text, err := (Secret{file: file}).Read(); text != "" || fmt.Sprint(err) != want {
			t.Errorf("%s by default: got %q and %v, want %s", file, text, err, want)
		}
		AllowFiles(add)
		text, err := (Secret{file: file}).Read()
		if isMissing := strings.Contains(file, "missing"); isMissing != errors.Is(err, fs.ErrNotExist) || !isMissing && text != "feed" {
			t.Errorf("%s with --secret-dir %s: got %q and %v", file, add, text, err)
		}
	}
}

func TestVariablesMustBeListed(t *testing.T) {
	resetPolicy(t)
	names := []string{"DATABASE_URL", "FEED_KEY", "FEED_", "MY_FEED_KEY", "CLIENT_SECRET", "CLIENT_SECRET_2"}
	for _, name := range names {
		t.Setenv(name, "hush")
	}
	for patterns, want := range map[string]string{"": "", "FEED_* CLIENT_SECRET": "FEED_KEY FEED_ CLIENT_SECRET", "*": strings.Join(names, " ")} {
		AllowVariables(strings.Fields(patterns)...)
		var read []string
		for _, name := range names {
			if text, err := (Secret{env: name}).Read(); text != "" {
				read = append(read, name)
			} else if !strings.Contains(fmt.Sprint(err), "add "+name+" to --secret-env") {
				t.Errorf("%s with %q: got %v, want the flag and the name to add", name, patterns, err)
			}
		}
		if got := strings.Join(read, " "); got != want {
			t.Errorf("with %q, specs read %q; want %q", patterns, got, want)
		}
	}
	if err := CheckVariablePatterns([]string{"FEED_*", "KEY_[0-9"}); !strings.Contains(fmt.Sprint(err), "KEY_[0-9") {
		t.Errorf("got %v, want an error about the malformed pattern", err)
	}
}
