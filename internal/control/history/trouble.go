package history

import (
	"strings"
	"time"
	"unicode"

	"github.com/drm-cluster/drm/cluster"
)

// failure is the current trouble of a resource.
type failure struct {
	since time.Time
	why   string // its first error
	rev   int64  // of its latest status
}

// foldStatus applies a change of a resource's error status, and records when a failure begins or ends. The holder
// rewrites the status while the failure lasts.
func (tl *timeline) foldStatus(path string, r cluster.Record) {
	was, failing := tl.troubled[path]
	s, err := cluster.DecodeStatus(r.Value)
	if !r.Deleted && err != nil {
		return
	}
	why := s.Trouble()
	res, holder := tl.resources[path], tl.findHolder(path)
	m := move{resource: path, from: holder, to: holder, at: tl.now, rev: r.Rev, gap: noGap}
	switch {
	case why == "":
		delete(tl.troubled, path)
		if failing && !tl.isAlreadyRecorded(r) && res.exists && !res.paused {
			m.gap = gapMillis(cluster.Duration(tl.now.Sub(was.since)))
			tl.addHealthMove(Recovered, was.why, m)
		}
	case failing:
		was.rev = r.Rev
		tl.troubled[path] = was
	default:
		tl.troubled[path] = failure{s.Since, why, r.Rev}
		if !tl.isAlreadyRecorded(r) {
			m.at = s.Since
			tl.addHealthMove(Trouble, why, m)
		}
	}
}

// addHealthMove adds m to an entry of the type what, for the error why. Errors that differ only in the IDs of their
// resources share an entry. It shows the error as it is, until a second error differs from the first.
func (tl *timeline) addHealthMove(what, why string, m move) {
	_, id, _ := strings.Cut(m.resource, "/")
	e := tl.recentEntry(cause{what: what, why: replaceID(why, id)}, m.rev)
	if len(e.moves) == 0 {
		e.commonError = why
	} else if e.commonError != why {
		e.commonError = ""
	}
	tl.addMove(e, m, false)
}

// replaceID replaces id in text with an ellipsis, except inside a longer word or number: the ID auth leaves
// "Unauthorized" alone.
func replaceID(text, id string) string {
	isInWord := func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }
	var replaced strings.Builder
	for id != "" {
		before, after, found := strings.Cut(text, id)
		if !found {
			break
		}
		replaced.WriteString(before)
		if sofar := replaced.String(); strings.TrimRightFunc(sofar, isInWord) == sofar && strings.TrimLeftFunc(after, isInWord) == after {
			replaced.WriteString("…")
		} else {
			replaced.WriteString(id)
		}
		text = after
	}
	return replaced.String() + text
}
