package httppoll

import (
	"fmt"

	"github.com/drm-cluster/drm/resources/internal/sample"
)

// guesses lists what reading a response has decided without being told, for drm validate --sample.
type guesses []guess

// guess is an element of guesses.
type guess struct {
	field   string // of the spec, with which the user can overrule it
	text    string
	isRisky bool // if it is wrong, text is garbled, and nothing fails
}

func (g *guesses) add(field, format string, args ...any) {
	*g = append(*g, guess{field: field, text: fmt.Sprintf(format, args...)})
}

// reportGuesses adds the guesses about a page to the report of a sample. A node logs the first risky one of a run.
func (p *poller) reportGuesses(all guesses) {
	for _, g := range all {
		if !g.isRisky {
			p.feed.Sample().Add(sample.Step{Type: "guess", Field: g.field, Text: g.text})
			continue
		}
		p.feed.LogProblem("text may be garbled", fmt.Errorf("%s: %s", g.field, g.text), p.hasLoggedGuess)
		p.hasLoggedGuess = true
	}
}
