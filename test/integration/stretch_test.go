//go:build linux && e2e

package integration

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"

	"github.com/drm-cluster/drm/test/fleet"
	"github.com/drm-cluster/drm/test/long"
)

// timeLimit is a duration constant in drm's source that no flag changes, and that a slow machine may exceed.
type timeLimit struct{ file, name string }

var (
	mergeWindow = timeLimit{"internal/cli/command/program_linux.go", "mergeWindow"}
	shortGrace  = timeLimit{"internal/node/supervise/command_linux.go", "shortGrace"}
	stopBudget  = timeLimit{"internal/node/config.go", "defaultStopTimeout"}
)

// stretchLimits makes the world start a drm in which the given limits are ten minutes, longer than any test waits. The
// test then depends only on the order of events. Tests in virtual time check the real values.
func (w *world) stretchLimits(limits ...timeLimit) {
	w.t.Helper()
	var err error
	w.Program, err = buildStretchable()
	w.must(err)
	for _, l := range limits {
		w.env = append(w.env, "STRETCH_"+l.name+"=1")
	}
}

// stretchableSource is a file that declares a variable in place of a constant. Its arguments are the package and the
// name.
const stretchableSource = `package %[1]s

import (
	"os"
	"time"
)

var %[2]s = func() time.Duration {
	if os.Getenv("STRETCH_%[2]s") != "" {
		return 10 * time.Minute
	}
	return %[2]sAsShipped
}()
`

// buildStretchable builds drm with an overlay that lets the environment stretch each timeLimit, and returns its path.
// That overlay replaces one in GOFLAGS, so the edits of test/mutants don't reach this program.
var buildStretchable = sync.OnceValues(func() (string, error) {
	root, err := fleet.Root()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(filepath.Dir(locateDrm()), stretchableDir)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", err
	}
	files, replace := map[string][]byte{}, map[string]string{}
	for _, l := range []timeLimit{mergeWindow, shortGrace, stopBudget} {
		path := filepath.Join(root, l.file)
		source, err := os.ReadFile(path)
		if err != nil {
			return "", err
		}
		declaration := regexp.MustCompile(`(?m)^((?:const |\t)` + l.name + `) +=`)
		if !declaration.Match(source) {
			return "", fmt.Errorf("%s does not declare the constant %s", l.file, l.name)
		}
		renamed, added := filepath.Join(dir, l.name+"-constant"), filepath.Join(dir, l.name+"-variable")
		files[renamed] = declaration.ReplaceAll(source, []byte("${1}AsShipped ="))
		files[added] = fmt.Appendf(nil, stretchableSource, filepath.Base(filepath.Dir(path)), l.name)
		replace[path], replace[filepath.Join(filepath.Dir(path), strings.ToLower(l.name)+".go")] = renamed, added
	}
	overlay := filepath.Join(dir, "overlay.json")
	if files[overlay], err = json.Marshal(map[string]any{"Replace": replace}); err != nil {
		return "", err
	}
	for path, text := range files {
		if err := os.WriteFile(path, text, 0o600); err != nil {
			return "", err
		}
	}
	return fleet.Build(dir, append(long.RaceFlags(), "-overlay="+overlay)...)
})
