// Package manual lets tests run the examples in docs/ as they are written.
package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/builddir"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

// FencedBlock matches a fenced block, also in a list. Its group is the block's text.
var FencedBlock = regexp.MustCompile("(?ms)^ *```\\w*\n(.*?)^ *```")

// ReadPage returns a page of docs/.
func ReadPage(t testing.TB, page string) string {
	t.Helper()
	root, err := builddir.Root()
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join(root, "docs", page))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// ReadSections returns the text below each heading of a page.
func ReadSections(t testing.TB, page string) map[string]string {
	t.Helper()
	sections := map[string]string{}
	for _, section := range regexp.MustCompile(`(?m)^#+ `).Split(ReadPage(t, page), -1)[1:] {
		heading, text, _ := strings.Cut(section, "\n")
		sections[heading] = text
	}
	return sections
}

// ReadBlocks returns the fenced blocks below a heading of a page, and fails the test unless there are n.
func ReadBlocks(t testing.TB, page, title string, n int) (blocks []string) {
	t.Helper()
	for _, found := range FencedBlock.FindAllStringSubmatch(ReadSections(t, page)[title], -1) {
		blocks = append(blocks, found[1])
	}
	if len(blocks) != n {
		t.Fatalf("%q in %s has %d blocks, want %d", title, page, len(blocks), n)
	}
	return blocks
}

// Shell runs scripts in a temporary directory, with etcdctl and etcdutl, and without the user's etcd settings.
type Shell struct {
	Dir string

	t   testing.TB
	env []string
}

// NewShell returns a Shell in which the programs at the given paths are on PATH too.
func NewShell(t testing.TB, programs ...string) *Shell {
	t.Helper()
	for _, name := range []string{"etcdctl", "etcdutl"} {
		program, err := etcdtest.FindTool(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		programs = append(programs, program)
	}
	bin := t.TempDir()
	for _, program := range programs {
		if err := os.Symlink(program, filepath.Join(bin, filepath.Base(program))); err != nil {
			t.Fatal(err)
		}
	}
	env := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "ETCD") || strings.HasPrefix(v, "DRM_") })
	return &Shell{Dir: t.TempDir(), t: t, env: append(env, "PATH="+bin+":"+os.Getenv("PATH"))}
}

// NewCommand returns a command that runs script with further variables, and ends at the script's first error.
func (s *Shell) NewCommand(script string, env ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), "sh", "-ec", script)
	cmd.Dir, cmd.Env = s.Dir, slices.Concat(s.env, env)
	return cmd
}

// Run runs script and returns its output. It fails the test if the script fails.
func (s *Shell) Run(script string, env ...string) string {
	s.t.Helper()
	output, err := s.NewCommand(script, env...).CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s\nfailed with %v:\n%s", script, err, output)
	}
	return string(output)
}
