package httppoll

import (
	"fmt"

	"github.com/drm-cluster/drm/resources/internal/sample"
)

// guesses lists what reading a response has decided without being told, for drm validate --sample.
type guesses []sample.Step

// add adds a guess, which the user can overrule with the given field of the spec.
func (g *guesses) add(field, format string, args ...any) {
	*g = append(*g, sample.Step{Type: "guess", Field: field, Text: fmt.Sprintf(format, args...)})
}
