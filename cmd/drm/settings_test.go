package main

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// SIGHUP rereads the etcd settings from the env file, except those set by a flag or variable.
func TestReloadRereadsEtcdSettings(t *testing.T) {
	file := t.TempDir() + "/env"
	write := func(lines ...string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(strings.Join(lines, "\n")), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("DRM_ENDPOINTS=10.0.0.1:2379", "DRM_USER=drm", "DRM_PASSWORD=old")
	vars := map[string]string{"DRM_PASSWORD": ""}
	s := &settings{env: vars}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	s.defineFlags(flags)
	if err := flags.Parse([]string{"--env-file", file, "--cacert", "/dev/null"}); err != nil {
		t.Fatal(err)
	}
	if err := bindFlags(flags, vars, []string{"DRM_ENDPOINTS", "DRM_USER", "DRM_PASSWORD"}); err != nil {
		t.Fatal(err)
	}
	is := func(want string) {
		t.Helper()
		if got := strings.Join([]string{s.endpoints.String(), s.cacert, s.logLevel}, " "); got != want {
			t.Errorf("settings are %q, want %q", got, want)
		}
	}
	is("10.0.0.1:2379 /dev/null info")
	write("DRM_ENDPOINTS=10.0.0.2:2379,10.0.0.3:2379", "DRM_USER=drm", "DRM_PASSWORD=new", "DRM_CACERT=/ca")
	if err := s.reload(); err != nil {
		t.Fatal(err)
	}
	is("10.0.0.2:2379,10.0.0.3:2379 /dev/null info")
	write("DRM_ENDPOINTS=10.0.0.4:2379", "DRM_PASSWORD=newer", "DRM_LOG_LEVEL=loud")
	if err := s.reload(); err == nil || !strings.Contains(err.Error(), "DRM_LOG_LEVEL") {
		t.Errorf("a wrong level: %v", err)
	}
	is("10.0.0.2:2379,10.0.0.3:2379 /dev/null info")
}

// The login is read from the env file as it is now, unless a flag or a variable sets it.
func TestLoginIsReadAgain(t *testing.T) {
	path := t.TempDir() + "/env"
	for _, c := range []struct{ flag, env, file, want string }{
		{"", "", "DRM_USER=drm\nDRM_PASSWORD=new", "drm:new"},
		{"", "", "ETCDCTL_USER=drm:new", "drm:new"},
		{"", "ETCDCTL_USER=drm:old", "DRM_PASSWORD=new", "drm:new"},
		{"", "DRM_PASSWORD=fixed", "DRM_USER=drm\nDRM_PASSWORD=new", "drm:fixed"},
		{"--user=other", "", "DRM_USER=drm\nDRM_PASSWORD=new", "other:new"},
		{"--password=typed", "DRM_PASSWORD=fixed", "DRM_USER=drm:new", "drm:typed"},
	} {
		s, flags := &settings{env: parseEnv([]string{c.env})}, pflag.NewFlagSet("", pflag.ContinueOnError)
		s.defineFlags(flags)
		err := errors.Join(
			os.WriteFile(path, []byte("DRM_USER=drm\nDRM_PASSWORD=old"), 0o600),
			flags.Parse(append(strings.Fields(c.flag), "--env-file", path)),
			bindFlags(flags, s.env, []string{"DRM_USER", "DRM_PASSWORD"}),
		)
		source := s.newLoginSource()
		if err := errors.Join(err, os.WriteFile(path, []byte(c.file), 0o600)); err != nil {
			t.Fatal(err)
		}
		if user, password, err := source.readLogin(); user+":"+password != c.want || err != nil {
			t.Errorf("with the flag %q, the variable %q and the file %q, the login is %s:%s, want %s; error: %v", c.flag, c.env, c.file, user, password, c.want, err)
		}
	}
}

// drm knows every variable that the deployment manifests use.
func TestVariablesInManifests(t *testing.T) {
	found := map[string]string{}
	files := []string{"../../docker-compose.yml", "../../Dockerfile"}
	for _, pattern := range []string{"../../deploy/kubernetes/*.yaml", "../../deploy/kubernetes/secured/*", "../../deploy/systemd/*"} {
		more, err := filepath.Glob(pattern)
		if err != nil || len(more) == 0 {
			t.Fatalf("%s: %v", pattern, err)
		}
		files = append(files, more...)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range regexp.MustCompile(`\bDRM_[A-Z_]+`).FindAllString(string(text), -1) {
			found[name] = file
		}
	}
	if len(found) < 10 {
		t.Fatalf("only %v were found", found)
	}
	for name, file := range found {
		if _, _, stderr := callDRM([]string{name + "=x"}, "version"); strings.Contains(stderr, "unknown variable") {
			t.Errorf("%s: %s", file, stderr)
		}
	}
}
