//go:build e2e

package offered

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
)

// recordOutside writes the directory "outside".
func (r recording) recordOutside(t *testing.T) {
	r.recordFlags(t)
	r.recordExitCodes(t)
	r.recordSpecs(t)
	node, err := newFleet(t, r.program, etcdtest.Start(t)).Start(t.Context(), "a", "--dev")
	must(t, err)
	r.writeLines(t, "routes", findAll(`(?m)^([A-Z]+ /\S*)`, fetchText(t, node, "/")))
	r.writeLines(t, "metrics", findAll(`(?m)^# TYPE (drm_\S+)`, fetchText(t, node, "/metrics")))
}

func (r recording) recordFlags(t *testing.T) {
	var lines []string
	for _, command := range slices.Sorted(slices.Values(findAll(`(?m)^  ([a-z]+) +[A-Z]`, r.runDrm(t, "--help")))) {
		for _, flag := range findAll(`(?m)^ +(?:-\w, )?--([a-z-]+)`, r.runDrm(t, command, "--help")) {
			lines = append(lines, command+" "+flag)
		}
	}
	r.writeLines(t, "flags", lines)
}

// recordExitCodes records the exit code of each command line in testdata/commands.
func (r recording) recordExitCodes(t *testing.T) {
	var lines []string
	for command := range strings.Lines(readText(t, "testdata/commands")) {
		code, _ := runProgram(t, r.program, strings.Fields(command)...)
		lines = append(lines, fmt.Sprint(code, " ", strings.TrimSpace(command)))
	}
	r.writeLines(t, "codes", lines)
}

// recordSpecs records the JSON of the kinds' pages and of the examples, as far as the release accepts it as a spec. A
// file's name begins with its kind.
func (r recording) recordSpecs(t *testing.T) {
	specs := map[string]string{}
	for _, page := range listFiles(t, r.sources, "docs/kinds/[a-z]*.md") {
		kind, text := strings.TrimSuffix(filepath.Base(page), ".md"), readText(t, page)
		recipes, err := filepath.Glob(filepath.Join(r.sources, "docs/reference", kind+"-*.md")) // none up to 0.6
		must(t, err)
		for _, more := range recipes {
			text += readText(t, more)
		}
		for i, block := range findAll("(?s)```json\n(.*?)```", text) {
			specs[fmt.Sprintf("%s.docs-%d.json", kind, i)] = block
		}
	}
	for _, example := range append(listFiles(t, r.sources, "examples/*.json"), listFiles(t, r.sources, "examples/*/*.json")...) {
		name := strings.ReplaceAll(strings.TrimPrefix(example, filepath.Join(r.sources, "examples")+"/"), "/", "-")
		specs[name[:strings.IndexAny(name, ".-")]+"."+name] = readText(t, example)
	}
	for name, spec := range specs {
		name = "outside/specs/" + name
		r.writeFile(t, name, spec)
		if code, output := runProgram(t, r.program, "validate", filepath.Join(r.dir, name)); code != 0 {
			t.Logf("left out: %s", output)
			must(t, os.Remove(filepath.Join(r.dir, name)))
		}
	}
}

// writeLines writes a file for readLines.
func (r recording) writeLines(t *testing.T, file string, lines []string) {
	t.Helper()
	r.writeFile(t, "outside/"+file, strings.Join(append(lines, ""), "\n"))
}

// findAll returns the first group of each match of pattern in text.
func findAll(pattern, text string) (groups []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		groups = append(groups, match[1])
	}
	return groups
}

func fetchText(t *testing.T, node *fleet.Node, path string) string {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+node.Address+path, nil)
	must(t, err)
	response, err := http.DefaultClient.Do(request)
	must(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	must(t, err)
	return string(body)
}
