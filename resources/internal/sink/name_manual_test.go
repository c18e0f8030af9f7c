//go:build e2e

package sink

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/resources/internal/expr"
)

// The manual's function for backends, and its expression for sources, give the topics that the sink publishes to.
func TestManualComputesTheTopicOfAnID(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("python3 is not installed")
	}
	page, err := os.ReadFile("../../../docs/reference/sink-types.md")
	if err != nil {
		t.Fatal(err)
	}
	_, code, _ := strings.Cut(string(page), "```python\nimport hashlib")
	code, _, _ = strings.Cut("import sys, hashlib"+code, "```")
	var inSource expr.Expression[nameEnv, string]
	if err := inSource.UnmarshalText([]byte("'accounts.' + escapeTopic(data)")); err != nil {
		t.Fatal(err)
	}
	ids := []string{"jo_ann-1", "jo+ann@example.com", "~:=", "a_x86_xyz__x2E", strings.Repeat("j", 119), strings.Repeat("j", 120), strings.Repeat("j.", 128)}
	args := append([]string{"-c", code + `for id in sys.argv[1:]: print(topic_of("accounts.{id}", id))`}, ids...)
	out, err := exec.CommandContext(t.Context(), "python3", args...).CombinedOutput()
	topics := strings.Fields(string(out))
	if err != nil || len(topics) != len(ids) {
		t.Fatalf("python3 printed %s (%v), want %d topics", out, err, len(ids))
	}
	for i, id := range ids {
		want := nameFor(t, topicSyntax, "accounts.{id}", id, "")
		if topics[i] != want {
			t.Errorf("the manual's function gives %s for %s, want %s", topics[i], id, want)
		}
		if got, err := inSource.Eval(nameEnv{id}); err != nil || len(got) <= maxValueLen && got != want {
			t.Errorf("escapeTopic gives %s (%v) for %s, want %s", got, err, id, want)
		}
	}
}
