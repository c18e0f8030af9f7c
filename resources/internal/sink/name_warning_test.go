package sink

import (
	"fmt"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

// control.CheckSinkName, which can't import this package, warns of exactly the ids that a name doesn't keep.
func TestAlteredIDsGetAWarning(t *testing.T) {
	ids := []string{"Jo_ann-1", "jo.ann", "jo+ann", "jo@ann", "jo:ann", "jo=ann", "jo~ann", strings.Repeat("j", 126), strings.Repeat("j", 127)}
	for field, syntax := range map[string]*nameSyntax{"topic": topicSyntax, "subject": subjectSyntax, "stream": keySyntax} {
		for _, text := range []string{"a.{id}", "{kind}.{id}", "${data.s}.{id}", "a.{kind}.{lower(data.s)}"} {
			name, _ := parseName(text, syntax)
			for _, id := range ids {
				key := cluster.Key{Kind: "websocket", ID: id}
				filled := syntax.expandText(name.tail, Message{Source: "drm/" + key.String()})
				isAltered := strings.Contains(text, "{id}") && !strings.Contains(filled, id)
				if err := control.CheckSinkName(key, fmt.Appendf(nil, `{"sink": {%q: %q}}`, field, text)); (err != nil) != isAltered {
					t.Errorf("%s %s of %s gives %s: want a warning %t, got %v", field, text, id, filled, isAltered, err)
				}
			}
		}
	}
}
