package source

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
)

var errConflict = errors.New("the resource was modified concurrently; the next poll retries")

// problem is the reason why an entry or a removal was not applied.
type problem struct {
	key cluster.Key // zero if the problem concerns the whole list
	err error
}

// summarizeProblems returns one error with the first three problems and the number of the rest, or nil if there are
// none. others counts additional problems that were not kept.
func summarizeProblems(problems []problem, others int) error {
	if len(problems) == 0 {
		return nil
	}
	const shown = 3
	texts := make([]string, 0, shown)
	slices.SortStableFunc(problems, func(a, b problem) int { return strings.Compare(a.key.ID, b.key.ID) })
	for _, p := range problems[:min(shown, len(problems))] {
		if p.key.ID == "" {
			texts = append(texts, p.err.Error())
			continue
		}
		texts = append(texts, fmt.Sprintf("%q: %v", p.key.ID, p.err))
	}
	if more := len(problems) - shown + others; more > 0 {
		texts = append(texts, fmt.Sprintf("and %d more", more))
	}
	return errors.New(strings.Join(texts, "; "))
}
