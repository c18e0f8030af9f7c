package control

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/nearest"
)

// recentMoveWindow is how long after a move the filter word "moving" selects a resource.
const recentMoveWindow = 30 * time.Second

// stateGroups are the filter words that select by more than the recorded state. docs/reference/states.md lists them.
// The page's script has the same table, and a test compares the two.
var stateGroups = map[string]func(*Resource) bool{
	"pending":    inPhase(Pending),
	"paused":     inPhase(Paused),
	"running":    inPhase(Running),
	"done":       inPhase(Done),
	"unknown":    inPhase(Unknown),
	stateInvalid: hasInvalidSpec,
	// Monitoring that uses this word must also see a resource that no node can hold.
	"troubled": func(r *Resource) bool {
		return r.Phase == Troubled || r.Phase == Pending && r.Pending != nil && r.Pending.Reason != cluster.UnheldWaiting
	},
	"nobody": func(r *Resource) bool { return r.Pending != nil && r.Phase != Paused },
	"moving": func(r *Resource) bool {
		return r.Phase == Running && r.From != "" && time.Since(r.Since) < recentMoveWindow
	},
	"over": func(r *Resource) bool { // held, and not retried until an operator acts
		return r.Phase == Troubled && r.State == stateInvalid ||
			slices.Contains([]string{stateQuarantined, stateInvalid, "disabled", "auth_failed"}, r.RecordedState)
	},
}

// stateSynonyms maps other words of the manual to the phases that they stand for.
var stateSynonyms = map[string]string{StateHeld: "running", "well": "running", "trouble": "troubled"}

// hasInvalidSpec reports whether the newest spec of r was rejected, or its spec or key can't be read. It covers what the
// metrics drm_invalid_specs and drm_cluster_resources_unowned{reason="invalid"} count.
func hasInvalidSpec(r *Resource) bool {
	return r.State == stateInvalid || r.RecordedState == stateInvalid || r.State == StateMalformed ||
		r.Pending != nil && r.Pending.Reason == cluster.UnheldInvalid
}

func inPhase(p Phase) func(*Resource) bool { return func(r *Resource) bool { return r.Phase == p } }

// troubleStates are the states that the engine and the built-in kinds record. Other kinds have their own.
var troubleStates = []string{
	StateStarting, StateStopping, "failed", stateQuarantined, StateMalformed, StateWaiting, "backing_off", "silent", "auth_failed",
	"sink_blocked", "failing", "missed", "in_doubt", "disabled", "partial", "throttled", "behind", "losing",
}

// StateWords returns the words that a StateFilter knows without seeing a resource, sorted.
func StateWords() []string {
	words := slices.AppendSeq(slices.Clone(troubleStates), maps.Keys(stateGroups))
	return slices.Sorted(slices.Values(slices.AppendSeq(words, maps.Keys(stateSynonyms))))
}

// StateFilter selects resources by phase or recorded state, in any letter case. It is for one goroutine.
type StateFilter struct {
	included, excluded []string
	matched            map[string]bool // by word: whether a resource has matched it
}

// NewStateFilter returns a filter for resources that match any of words. A word that begins with a hyphen excludes its
// matches instead. If no word includes resources, the filter starts from all.
func NewStateFilter(words ...string) StateFilter {
	f := StateFilter{matched: map[string]bool{}}
	for _, word := range words {
		word, excludes := strings.CutPrefix(strings.ToLower(strings.TrimSpace(word)), "-")
		word = cmp.Or(stateSynonyms[word], word)
		f.matched[word] = false
		if excludes {
			f.excluded = append(f.excluded, word)
		} else {
			f.included = append(f.included, word)
		}
	}
	return f
}

// NeedsClaims reports whether Match needs the part of a report that comes from the resource's claim.
func (f StateFilter) NeedsClaims() bool {
	_, moving := f.matched["moving"]
	return moving
}

// Match reports whether the filter selects r.
func (f StateFilter) Match(r *Resource) bool {
	return f.matchWords(func(word string) bool {
		if group := stateGroups[word]; group != nil {
			return group(r)
		}
		return word != "" && strings.EqualFold(word, r.RecordedState)
	})
}

// MatchSchedule reports whether the filter selects s, by its phase.
func (f StateFilter) MatchSchedule(s *Schedule) bool {
	return f.matchWords(func(word string) bool { return word == string(s.Phase) })
}

// matchWords reports whether the filter selects an item to which the words apply for which applies returns true. It
// tries every word, for the warnings.
func (f StateFilter) matchWords(applies func(word string) bool) bool {
	matchAny := func(words []string) (match bool) {
		for _, word := range words {
			if applies(word) {
				f.matched[word], match = true, true
			}
		}
		return match
	}
	included, excluded := matchAny(f.included), matchAny(f.excluded)
	return (included || len(f.included) == 0) && !excluded
}

// Warnings returns a warning for each word that is not known and has matched no resource so far.
func (f StateFilter) Warnings() (warnings []string) {
	known := append(StateWords(), string(Scheduled))
	for _, word := range slices.Sorted(maps.Keys(f.matched)) {
		if f.matched[word] || slices.Contains(known, word) {
			continue
		}
		warning := fmt.Sprintf("unknown state %q: no resource has it, and the phases are pending, paused, running, troubled and done", word)
		if suggestion := nearest.Name(word, known); suggestion != "" {
			warning += "; did you mean " + suggestion + "?"
		}
		warnings = append(warnings, warning)
	}
	return warnings
}

// Search selects resources by words, all of which must match. A plain word is looked for in the resource's name, phase,
// state, holder and reason; kind:, id:, node:, zone: and state: restrict a word to that field.
type Search struct {
	words  []string
	states []StateFilter
	zones  map[string]string // by node
}

// NewSearch parses the text of a search.
func NewSearch(text string, nodes []cluster.NodeInfo) Search {
	s := Search{zones: map[string]string{}}
	for word := range strings.FieldsSeq(strings.ToLower(text)) {
		if field, value, ok := strings.Cut(word, ":"); ok && (field == "state" || field == "phase") {
			s.states = append(s.states, NewStateFilter(strings.Split(value, ",")...))
		} else {
			s.words = append(s.words, word)
		}
	}
	for _, n := range nodes {
		s.zones[n.ID] = strings.ToLower(n.Zone)
	}
	return s
}

// Match reports whether the search selects r.
func (s Search) Match(r *Resource) bool {
	match := true
	for _, f := range s.states {
		match = f.Match(r) && match // each filter sees every resource, for its warnings
	}
	return match && !slices.ContainsFunc(s.words, func(word string) bool { return !s.matchWord(r, word) })
}

// Warnings returns the warnings of the search's state filters.
func (s Search) Warnings() (warnings []string) {
	for _, f := range s.states {
		warnings = append(warnings, f.Warnings()...)
	}
	return warnings
}

// matchWord reports whether r matches one word of the search.
func (s Search) matchWord(r *Resource, word string) bool {
	holder := strings.ToLower(cmp.Or(r.Holder, "nobody"))
	if field, value, ok := strings.Cut(word, ":"); ok {
		switch field {
		case "kind":
			return strings.HasPrefix(strings.ToLower(r.Kind), value)
		case "id":
			return strings.HasPrefix(strings.ToLower(r.ID), value)
		case "node":
			return holder == value
		case "zone":
			return r.Holder != "" && s.zones[r.Holder] == value
		}
	}
	return holder == word || strings.Contains(strings.ToLower(describeRow(r)), word)
}

// describeRow returns the words of the row of r in the web page's list, with its state also as the API spells it. The
// page's script has the same function, and a test compares the two.
func describeRow(r *Resource) string {
	phase, reason := string(r.Phase), r.Error
	if r.Holder != "" && !slices.Contains([]string{phase, StateHeld, string(Running)}, r.State) {
		phase += ": " + strings.ReplaceAll(r.State, "_", " ") + " " + strings.ReplaceAll(r.State, " ", "_")
	}
	if r.Pending != nil {
		reason = cmp.Or(reason, r.Pending.Detail)
	}
	return strings.Join([]string{r.Key.String(), phase, r.Holder, AbridgeAlarm(reason)}, " ")
}
