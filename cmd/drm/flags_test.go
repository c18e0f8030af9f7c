package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/drm-cluster/drm/lease"
)

// An env file is parsed as systemd, Docker and shells parse it. Lines on which they disagree, and malformed drm
// variables, give errors that don't reveal the value.
func TestEnvFilesAsWritten(t *testing.T) {
	path := t.TempDir() + "/env"
	for line, want := range map[string]string{
		"DRM_NODE=a/b":         "a/b",
		"\ufeffDRM_NODE=a/b\r": "a/b",
		"\xff\xfeD\x00R\x00M\x00_\x00N\x00O\x00D\x00E\x00=\x00a\x00/\x00b\x00": "a/b",
		"export DRM_NODE=a/b":         "a/b",
		`DRM_NODE="a/b" # mine`:       "a/b",
		`DRM_NODE='a/$b'`:             "a/$b",
		`DRM_NODE="a/\"b\$"`:          `a/\"b$`,
		"; DRM_NODE=x\nDRM_NODE=a/b":  "a/b",
		"PATH=/bin # x\nDRM_NODE=a/b": "a/b",
		"DRM_NODE=hush # mine":        "has a # in its value",
		"DRM_NODE=${HOSTNAME}":        "has a ${…}",
		`DRM_NODE="hush`:              "has a quote that is not closed",
		`DRM_NODE="hush"ed`:           "has text after its closing quote",
		`DRM_NODE=hush\`:              `ends in \`,
		"DRM_NODE=hush DRM_ZONE=b":    "has another variable in its value",
		"drm_node=hush":               "drm_node must be in upper case; write DRM_NODE",
		"DRM_NODE = hush":             `"DRM_NODE" is not a valid assignment; write DRM_NAME=value`,
		"DRM_NODE: hush":              `"DRM_NODE" is not a valid assignment`,
		`$env:DRM_NODE="hush"`:        `DRM_NODE" is not a valid assignment`,
		"Environment=DRM_NODE=hush":   `"Environment=DRM_NODE" is not a valid assignment`,
		"M\xfcnchen=1\nDRM_NODE=a/b":  "is not valid UTF-8",
	} {
		if err := os.WriteFile(path, []byte(line), 0o600); err != nil {
			t.Fatal(err)
		}
		code, _, output := callDRM(nil, "run", "--env-file", path)
		if code != exitConfig || !strings.Contains(output, want) || strings.Contains(output, "hush") {
			t.Errorf("%q: code %d: %s; want %q", line, code, output, want)
		}
	}
}

// etcdctl's variables work in the env file as they do in the environment.
func TestEnvFileOfEtcdctl(t *testing.T) {
	t.Parallel()
	path := t.TempDir() + "/env"
	if err := os.WriteFile(path, []byte("ETCDCTL_ENDPOINTS=127.0.0.1:3\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if code, _, output := callDRM(nil, "get", "--env-file", path); code != exitUnreachable || !strings.Contains(output, "127.0.0.1:3") {
		t.Errorf("code %d: %s", code, output)
	}
}

func TestSpacesInLists(t *testing.T) {
	for _, cmd := range newRoot(process{}).Commands() {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			input := map[string]string{"list": " a=1, b=x y ,", "key=value": " a=1, b = x y ,"}[f.Value.Type()]
			if input != "" && (f.Value.Set(input) != nil || f.Value.String() != "a=1,b=x y") {
				t.Errorf("drm %s --%s %q is read as %q", cmd.Name(), f.Name, input, f.Value)
			}
			if strings.HasSuffix(f.Value.Type(), "Slice") || strings.HasPrefix(f.Value.Type(), "stringTo") {
				t.Errorf("drm %s --%s keeps spaces; use list or pairs", cmd.Name(), f.Name)
			}
		})
	}
	env := map[string]string{"ETCDCTL_ENDPOINTS": "a:1, b:2,", "ETCDCTL_INSECURE_TRANSPORT": "false"}
	cfg, err := lease.FromEnv(func(name string) (string, bool) { return env[name], true })
	if err != nil || strings.Join(cfg.Endpoints, ",") != "https://a:1,https://b:2" {
		t.Errorf("ETCDCTL_ENDPOINTS is read as %q: %v", cfg.Endpoints, err)
	}
}

// The help of each command lists every visible flag once, and those for connecting to etcd last.
func TestHelpGroupsFlags(t *testing.T) {
	for _, cmd := range newRoot(process{}).Commands() {
		_, help, _ := callDRM(nil, "help", cmd.Name())
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			lines := regexp.MustCompile(`(?m)^  (-\w,|   ) --`+f.Name+` `).FindAllString(help, -1)
			if f.Hidden && len(lines) != 0 || !f.Hidden && len(lines) != 1 {
				t.Errorf("drm %s --help lists --%s %d times", cmd.Name(), f.Name, len(lines))
			}
		})
		_, etcd, _ := strings.Cut(help, "\nFlags for connecting to etcd:\n")
		if cmd.Flags().Lookup("endpoints") != nil && (!strings.HasPrefix(etcd, "      --endpoints ") || strings.Contains(etcd, "\n\n")) {
			t.Errorf("drm %s --help does not end with the flags for etcd:\n%s", cmd.Name(), help)
		}
	}
}
