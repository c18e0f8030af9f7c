package main

import (
	"bytes"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// beDRM is the variable that makes the test binary act as drm, so that tests can run real processes. With fakeWorkerEnv
// set too, the worker is replaced by runFakeWorker.
const beDRM = "TEST_BE_DRM"

func TestMain(m *testing.M) {
	switch {
	case os.Getenv(beDRM) == "":
		// With the race detector, three tests keep two cores busy. More would only delay each other past drm's timeouts.
		long.SetParallelism(long.ForRace(3, 8))
		timeouts.Stretch(timeouts.NodeCall) // on a busy machine, drm doctor would report a healthy node as silent
		os.Exit(m.Run())
	case os.Getenv(fakeWorkerEnv) != "" && os.Args[1] == "worker":
		runFakeWorker()
	default:
		main()
	}
}

// newDRMCmd returns a command that runs drm with args.
func newDRMCmd(env []string, args ...string) *exec.Cmd {
	cmd := exec.Command(os.Args[0], args...)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, envPrefix) || strings.HasPrefix(v, "ETCDCTL_") })
	cmd.Env = append(append(cmd.Env, beDRM+"=1"), env...)
	return cmd
}

// etcdEnv returns the environment for using the etcd at endpoint, with a timeout that suits a loaded machine.
func etcdEnv(endpoint string) []string {
	return []string{"ETCDCTL_ENDPOINTS=" + endpoint, "ETCDCTL_COMMAND_TIMEOUT=1m"}
}

// callDRM runs a command line in this process. "drm run" gets its own process, because it re-executes its binary as the
// worker.
func callDRM(env []string, args ...string) (code int, stdout, stderr string) {
	var out, errs bytes.Buffer
	if len(args) > 0 && args[0] == "run" {
		cmd := newDRMCmd(env, args...)
		cmd.Stdout, cmd.Stderr = &out, &errs
		if err := cmd.Run(); cmd.ProcessState == nil {
			return -1, "", err.Error()
		}
		return cmd.ProcessState.ExitCode(), out.String(), errs.String()
	}
	code = run(process{env: env, stdout: &out, stderr: &errs, signals: make(chan os.Signal)}, args)
	return code, out.String(), errs.String()
}

func TestCommandLine(t *testing.T) {
	for _, test := range []struct {
		name, args string
		env        string
		code       int
		wantText   string
	}{
		{"help", "", "", exitOK, "Additional help topics:"},
		{"a misspelt command", "rnu", "", exitUsage, "Did you mean this?\n\trun"},
		{"list", "list websocket", "", exitUsage, "Did you mean this?\n\tget\n\nRun"},
		{"rm", "rm websocket/a", "", exitUsage, "Did you mean this?\n\tremove\n\nRun"},
		{"--version", "--version", "", exitOK, "\nrevision "},
		{"--version as YAML", "--version -o yaml", "", exitOK, "\ngo: go1."},
		{"the last format", "version -o yaml -o json", "", exitOK, `"go":"go1.`},
		{"the feed on etcd's port", "dev --listen 127.0.0.1:0 --etcd-listen 127.0.0.1:64003 --feed-listen 127.0.0.1:64003", "", exitError, "--feed-listen different ports"},
		{"a misspelt flag", "run --endpoint x", "", exitUsage, "unknown flag: --endpoint; did you mean --endpoints?"},
		{"a flag like no other", "run --xyzzy", "", exitUsage, "unknown flag: --xyzzy\n"},
		{"an argument too many", "run here", "", exitUsage, "unknown command \"here\""},
		{"a bad value", "run --ttl 8", "", exitUsage, `invalid argument "8" for "--ttl" flag: must be a duration like "30s"`},
		{"a bad word", "run --log-level inf", "", exitUsage, "did you mean info?"},
		{"a bad variable", "run", "DRM_TTL=8", exitUsage, `invalid value "8" for DRM_TTL (--ttl): must be a duration like "30s"`},
		{"a misspelt variable", "version", "DRM_TTLS=8s", exitUsage, "unknown variable DRM_TTLS; did you mean DRM_TTL?"},
		{"an internal flag is no variable", "version", "DRM_GUARD=3", exitUsage, "unknown variable DRM_GUARD"},
		{"an empty variable is none", "version", "DRM_TTLS=", exitOK, "drm "},
		{"a Service called drm", "version", "DRM_SERVICE_HOST=10.0.0.1 DRM_PORT=tcp://10.0.0.1:80 DRM_PORT_80_TCP_ADDR=10.0.0.1 DRM_API_SERVICE_PORT_HTTP=80", exitOK, "drm "},
		{"the flag before the variable", "run --node a/b", "DRM_NODE=c/d", exitConfig, `"a/b"`},
		{"the variable", "run", "DRM_NODE=c/d", exitConfig, `"c/d"`},
		{"a weight out of range", "run --weight 0", "", exitConfig, "--weight is 0; it must be from 1 to 1000"},
		{"a negative capacity", "run --capacity -1", "", exitUsage, "not negative"},
		{"a slack that the TTL can't give", "run --takeover-slack 10s", "", exitConfig, "needs --ttl 21s"},
		{"a listener without a port", "run --listen here", "", exitConfig, "--listen: address here: missing port"},
		{"no env file", "run --env-file /nowhere", "", exitConfig, "read --env-file: open /nowhere"},
		{"a prefix without its end", "run --prefix /drm", "", exitConfig, "must end in /"},
		{"a key without its certificate", "run --key k", "", exitConfig, "needs both"},
		{"etcd is unreachable", "run --endpoints 127.0.0.1:1", "", exitUnreachable, "127.0.0.1:1"},
		{"etcdctl's variable", "run", "ETCDCTL_ENDPOINTS=127.0.0.1:3", exitUnreachable, "127.0.0.1:3"},
		{"drm's variable before etcdctl's", "run", "ETCDCTL_ENDPOINTS=127.0.0.1:3 DRM_ENDPOINTS=127.0.0.1:5", exitUnreachable, "127.0.0.1:5"},
		{"a worker by itself", "worker", "", exitUsage, "started by drm run only"},
		{"no nodes", "dev --nodes 0", "", exitConfig, "--nodes is 0"},
		{"too high a port", "dev --listen 127.0.0.1:65534 --etcd-listen 127.0.0.1:0", "", exitError, "at most 65535"},
		{"its own second node", "dev --listen 127.0.0.1:64001 --etcd-listen 127.0.0.1:64002", "", exitError, "would be used twice"},
		{"a feed without a place", "feed --listen 127.0.0.1:99999", "", exitError, "choose another address with --listen"},
		{"no node to query", "healthcheck --listen 127.0.0.1:1", "", exitError, "connection refused"},
		{"the codes", "help exit-codes", "", exitOK, "   70  Fenced"},
		{"the build", "version -o json", "", exitOK, `"go":"go1.`},
	} {
		t.Run(test.name, func(t *testing.T) {
			code, stdout, stderr := callDRM(strings.Fields(test.env), strings.Fields(test.args)...)
			if code != test.code || !strings.Contains(stdout+stderr, test.wantText) {
				t.Errorf("drm %s: code %d, want %d; want it to say %q; it said:\n%s%s", test.args, code, test.code, test.wantText, stdout, stderr)
			}
			if code != exitOK && stdout != "" {
				t.Errorf("drm %s: the error is on standard output:\n%s", test.args, stdout)
			}
		})
	}
}

func TestEnvFile(t *testing.T) {
	path := t.TempDir() + "/env"
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("# a comment\n\nDRM_NODE=from/file\nDRM_WEIGHT=7\n")
	if code, _, output := callDRM([]string{"DRM_ENV_FILE=" + path}, "run"); code != exitConfig || !strings.Contains(output, "from/file") {
		t.Errorf("the env file was not read: code %d: %s", code, output)
	}
	if _, _, output := callDRM([]string{"DRM_NODE=from/env"}, "run", "--env-file", path); !strings.Contains(output, "from/env") {
		t.Errorf("the variable does not go before the file: %s", output)
	}
	write("DRM_NOED=a\n")
	if code, _, output := callDRM(nil, "run", "--env-file", path); code != exitUsage || !strings.Contains(output, "unknown variable in "+path+" DRM_NOED; did you mean DRM_NODE?") {
		t.Errorf("a misspelt name: code %d: %s", code, output)
	}
	write("DRM_NODE\n")
	if code, _, output := callDRM(nil, "run", "--env-file", path); code != exitConfig || !strings.Contains(output, path+":1:") {
		t.Errorf("a line that isn't one: code %d: %s", code, output)
	}
}

// A password from a variable must not appear in the worker's arguments, which all local users can read.
func TestArgumentsOfTheWorker(t *testing.T) {
	s := &settings{}
	root := newRoot(process{})
	cmd, _, err := root.Find([]string{"run"})
	if err != nil {
		t.Fatal(err)
	}
	cmd.ResetFlags()
	s.defineFlags(cmd.Flags())
	if err := cmd.ParseFlags([]string{"--label", "b=2,a=1", "--endpoints", "x:1, y:2", "--lifeline", "3", "--capacity", "5"}); err != nil {
		t.Fatal(err)
	}
	vars := map[string]string{"DRM_PASSWORD": "secret", "DRM_TTL": "9s"}
	if err := bindFlags(cmd.Flags(), vars, knownVariables(root)); err != nil {
		t.Fatal(err)
	}
	if s.password != "secret" {
		t.Fatalf("the variable was not read: %q", s.password)
	}
	got := strings.Join(s.workerArgs(), " ")
	if want := "--capacity=5 --endpoints=x:1,y:2 --label=a=1,b=2"; got != want {
		t.Errorf("arguments are %s, want %s", got, want)
	}
}

// "drm schema websocket | head" prints no error.
func TestClosedPipePrintsNoError(t *testing.T) {
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer writer.Close()
	reader.Close()
	var output bytes.Buffer
	if code := run(process{stdout: writer, stderr: &output}, []string{"schema", "websocket"}); code == exitOK || output.Len() > 0 {
		t.Errorf("code %d, and it says %s", code, output.String())
	}
}

// The packages' man pages are generated by a hidden command.
func TestManPages(t *testing.T) {
	dir := t.TempDir()
	if code, _, stderr := callDRM(nil, "man", dir); code != 0 {
		t.Fatalf("drm man exited with %d: %s", code, stderr)
	}
	if page, err := os.ReadFile(dir + "/drm-run.1"); err != nil || !bytes.Contains(page, []byte("--endpoints")) {
		t.Errorf("want a page with the flag --endpoints, got %q, %v", page, err)
	}
}
