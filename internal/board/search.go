package board

import (
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
)

// Search finds resources by words, all of which must fit. A word is found in the resource's name, its trouble or why
// nobody holds it, or is its holder; kind:, id:, node:, zone: and state: look at that alone. The page's script reads
// the same words, as long as it has all resources.
type Search struct {
	words []string
	zones map[string]string // by node
}

// NewSearch reads what somebody has typed.
func NewSearch(text string, nodes []cluster.NodeInfo) Search {
	s := Search{strings.Fields(strings.ToLower(text)), map[string]string{}}
	for _, n := range nodes {
		s.zones[n.ID] = strings.ToLower(n.Zone)
	}
	return s
}

// Finds tells whether a resource fits.
func (s Search) Finds(r *Resource) bool {
	return !slices.ContainsFunc(s.words, func(word string) bool { return !s.fits(r, word) })
}

func (s Search) fits(r *Resource, word string) bool {
	holder := strings.ToLower(r.Holder)
	if r.Reason != "" {
		holder = "nobody"
	}
	kind, id, _ := strings.Cut(strings.ToLower(r.Resource), "/")
	field, value, _ := strings.Cut(word, ":")
	switch field {
	case "kind":
		return strings.HasPrefix(kind, value)
	case "id":
		return strings.HasPrefix(id, value)
	case "node":
		return holder == value
	case "zone":
		return r.Reason == "" && s.zones[r.Holder] == value
	case "state":
		return slices.Contains(r.tones(), value)
	}
	return holder == word || strings.Contains(strings.ToLower(r.Resource), word) ||
		strings.Contains(strings.ToLower(r.Error), word) || strings.Contains(strings.ToLower(r.Detail), word)
}

// over are the states in which nobody tries again by himself.
var over = []string{"quarantined", "disabled", "auth_failed", "invalid"}

// tones are the words by which the state is found: the holder's own, and those of the page's legend.
func (r *Resource) tones() []string {
	switch {
	case r.Reason == cluster.UnheldPaused:
		return []string{r.State, "paused"}
	case r.Reason != "":
		return []string{r.State, "nobody"}
	case r.Error != "" && slices.Contains(over, r.State):
		return []string{r.State, "over", "trouble"}
	case r.Error != "":
		return []string{r.State, "trouble"}
	}
	return []string{r.State, "running", "well"}
}
