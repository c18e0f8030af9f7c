package offered

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
)

// isAtLeast reports whether release is first or a later one, such as one that is being recorded.
func isAtLeast(release, first string) bool {
	return !slices.Contains(fleet.Releases[:slices.Index(fleet.Releases, first)], release)
}

// readLines returns the lines of a file in a release's directory "outside".
func readLines(t *testing.T, release, file string) []string {
	t.Helper()
	return strings.Split(strings.TrimSpace(readText(t, filepath.Join(release, "outside", file))), "\n")
}

// runDrm runs drm and returns its exit code and combined output.
func runDrm(t *testing.T, args ...string) (code int, output string) {
	t.Helper()
	return runProgram(t, locateDrm(), args...)
}

// runProgram is runDrm for the drm at the path program.
func runProgram(t *testing.T, program string, args ...string) (code int, output string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "GORACE=atexit_sleep_ms=0"} // skip the race detector's pause at exit
	if args[0] == "run" {
		cmd.Env = append(cmd.Env, "DRM_LISTEN=127.0.0.1:0") // drm dev, or a parallel test, may have the default port
	}
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), string(out)
}

// Each command still has the flags of the last release.
func TestFlags(t *testing.T) {
	t.Parallel()
	checkFlags(t, fleet.LastRelease)
}

func checkFlags(t *testing.T, release string) {
	help := map[string]string{}
	for _, line := range readLines(t, release, "flags") {
		command, flag, _ := strings.Cut(line, " ")
		if help[command] == "" {
			_, help[command] = runDrm(t, command, "--help")
		}
		if !strings.Contains(help[command], " --"+flag+" ") {
			t.Errorf("%s: drm %s has no flag --%s", release, command, flag)
		}
	}
}

// Each failing command still exits with the code of the last release, on which scripts and service managers rely.
func TestExitCodes(t *testing.T) {
	t.Parallel()
	checkExitCodes(t, fleet.LastRelease)
}

func checkExitCodes(t *testing.T, release string) {
	for _, line := range readLines(t, release, "codes") {
		want, command, _ := strings.Cut(line, " ")
		t.Run(command, func(t *testing.T) {
			t.Parallel() // some commands wait for etcd
			if code, output := runDrm(t, strings.Fields(command)...); strconv.Itoa(code) != want {
				t.Errorf("drm %s ends with %d, not %s:\n%s", command, code, want, output)
			}
		})
	}
}

// The specs of each release are still valid.
func TestSpecs(t *testing.T) { checkSpecs(t, fleet.Releases...) }

func checkSpecs(t *testing.T, releases ...string) {
	for _, release := range releases {
		files := listFiles(t, release, "outside/specs/*.json")
		if code, output := runDrm(t, append([]string{"validate"}, files...)...); code != 0 {
			t.Errorf("%s:\n%s", release, output)
		}
	}
}

// A node still serves the routes and the metrics of the last release.
func TestRoutesAndMetrics(t *testing.T) { checkRoutesAndMetrics(t, fleet.LastRelease) }

func checkRoutesAndMetrics(t *testing.T, release string) {
	f := newFleet(t, locateDrm(), etcdtest.Start(t))
	node, err := f.Start(t.Context(), "a")
	if err != nil {
		t.Fatal(err)
	}
	devNode, err := f.Start(t.Context(), "b", "--dev")
	if err != nil {
		t.Fatal(err)
	}
	metrics, err := node.Metrics(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	there := map[string]bool{}
	for series := range metrics {
		name, _, _ := strings.Cut(series, "{")
		there[strings.TrimSuffix(name, "_bucket")] = true
	}
	for _, name := range readLines(t, release, "metrics") {
		if !there[name] {
			t.Errorf("%s: the metric %s is gone", release, name)
		}
	}
	for _, line := range readLines(t, release, "routes") {
		method, path, _ := strings.Cut(line, " ")
		server := node
		if path == "/v1/nodes/{node}/kill" { // only the nodes of "drm dev" serve this route
			server = devNode
		}
		if allowed := allowedMethods(t, server, path); !strings.Contains(allowed, method) {
			t.Errorf("%s: %s is served with %q, not with %s", release, path, allowed, method)
		}
	}
}

// allowedMethods returns the Allow header that the node sends for an unknown method on path.
func allowedMethods(t *testing.T, node *fleet.Node, path string) string {
	t.Helper()
	path = strings.NewReplacer("{kind}", "websocket", "{id}", "a", "{topic}", "orders", "{node}", "a").Replace(path)
	request, err := http.NewRequestWithContext(t.Context(), "WHICH", "http://"+node.Address+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	_ = response.Body.Close()
	return fmt.Sprint(response.Header["Allow"])
}
