package webhook

import (
	"cmp"
	"container/heap"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/state"
)

// The events of a replay are looked up first, so that its result can say which are gone or withheld. Safety doesn't
// depend on the lookup, because each attempt checks its event again.
const (
	// lookupTimeout limits a lookup. The remaining events are replayed unchecked.
	lookupTimeout = 3 * time.Second
	// lookupWorkers is the number of events that one lookup reads at a time.
	lookupWorkers = 8
)

// lookup is the result of spec.lookUp.
type lookup struct {
	gone      []string         // refs
	withheld  map[string]error // by ref
	unchecked int              // events that may have to be withheld, and could not be read
}

// lookUp finds the candidates that are gone or must be withheld. It reads them with get, for up to lookupTimeout.
func (s *spec) lookUp(ctx context.Context, get func(context.Context, string) (events.Event, error), all []candidate) lookup {
	ctx, cancel := limit.WithTimeout(ctx, lookupTimeout, nil).FixDeadline()
	defer cancel()
	errs := make([]error, len(all))
	var workers sync.WaitGroup
	for first := range min(lookupWorkers, len(all)) {
		workers.Go(func() {
			for i := first; i < len(all); i += lookupWorkers {
				if errs[i] = cmp.Or(s.checkOrigin(all[i]), ctx.Err()); errs[i] == nil {
					_, errs[i] = s.readSelected(ctx, get, all[i])
				}
			}
		})
	}
	workers.Wait()
	found := lookup{withheld: map[string]error{}}
	for i, err := range errs {
		switch {
		case errors.Is(err, errWithheld):
			found.withheld[all[i].ref] = err
		case errors.Is(err, events.ErrGone):
			found.gone = append(found.gone, all[i].ref)
		case err != nil && !s.hasSelected(all[i]):
			found.unchecked++
		}
	}
	return found
}

// checkedReplay is an operator request, with the lookup of its events.
type checkedReplay struct {
	ask *state.Ask // nil for the lookup of loop.reviewDoubts
	lookup
}

// startLookup starts to look up the events of a replay. It returns false if ask needs no lookup.
func (lp *loop) startLookup(ask state.Ask) bool {
	var a Ask
	if json.Unmarshal(ask.Value, &a) != nil || a.Do != Replay {
		return false
	}
	all := lp.lane.listCandidates(a)
	if lp.spec.Source.jetstream == nil || a.All == Waiting { // otherwise only a read shows whether an event is gone
		all = slices.DeleteFunc(all, lp.spec.hasSelected)
	}
	return lp.lookUpInBackground(&ask, all)
}

// lookUpInBackground looks up candidates on another goroutine, and sends the result to lp.replays. It returns false if
// there are none.
func (lp *loop) lookUpInBackground(ask *state.Ask, all []candidate) bool {
	if len(all) == 0 {
		return false
	}
	lp.group.Go(func() {
		select {
		case lp.replays <- checkedReplay{ask, lp.spec.lookUp(lp.ctx, lp.source.Get, all)}:
		case <-lp.ctx.Done(): // the request stays for the next holder
		case <-lp.abandoned:
		}
	})
	return true
}

// finishLookup records the events that are gone or withheld, and carries out the replay of the others.
func (lp *loop) finishLookup(r checkedReplay) {
	now := time.Now()
	for _, ref := range r.gone {
		lp.lane.noteGone(ref, now)
	}
	lp.lane.withholdAll(r.withheld, now)
	if r.ask == nil {
		lp.status.doubts.isLookingUp = false
		return
	}
	lp.answerAsk(*r.ask, r.lookup, now)
}

// withholdAll records why events are withheld; causes is keyed by ref. An event that is active, or behind another with
// its ordering key, is left to its own attempt. An event without an entry keeps its fate.
func (l *lane) withholdAll(causes map[string]error, now time.Time) {
	for _, b := range slices.Clone(l.deadLetters) {
		if cause := causes[b.ref]; cause != nil && b.match != matchNone && b.match != matchInherited {
			l.putWithheld(&delivery{ref: b.ref, firstAttemptAt: l.deleteDeadLetter(b.ref)}, cause, now)
		}
	}
	for _, ref := range slices.Sorted(maps.Keys(causes)) {
		if d := l.unsettled[ref]; d != nil && l.active[ref] == nil && l.isFirstOfKey(d) {
			if i := slices.Index(l.due, d); i >= 0 {
				heap.Remove(&l.due, i)
			}
			l.withhold(d, causes[ref], now)
		}
	}
}

// listCandidates returns the events that a selects by state or by name.
func (l *lane) listCandidates(a Ask) (all []candidate) {
	switch {
	case a.All == Dead:
		for _, b := range l.deadLetters {
			all = append(all, candidate{b.ref, b.match})
		}
	case a.All != "":
		dir := a.All.dir()
		for ref, d := range l.unsettled {
			if d.dir == dir {
				all = append(all, candidate{ref, d.match})
			}
		}
	case a.Event != "":
		all = []candidate{l.findCandidate(a.Event)}
	}
	return all
}

// findCandidate returns the event ref for a replay by name, which overrules matchInherited.
func (l *lane) findCandidate(ref string) candidate {
	if d := l.unsettled[ref]; d != nil {
		return candidate{ref, d.match}
	}
	for _, b := range l.deadLetters {
		if b.ref == ref && b.match != matchInherited {
			return candidate{ref, b.match}
		}
	}
	return candidate{ref: ref}
}

// excludeWithheld removes from the plan of a replay the events that the holder will withhold. It leaves that to the
// holder for a stream, which an Operator can't read, and while the stored spec is invalid or not permitted.
func (o *Operator) excludeWithheld(ctx context.Context, p *Plan, l ledger, c Choice) {
	if p.Do != Replay || len(p.Events) == 0 {
		return
	}
	p.Unchecked = len(p.Events)
	stored, err := o.store.Read(ctx, cluster.ResourcePath(cluster.Key{Kind: Kind, ID: p.id}))
	if err != nil {
		return
	}
	s, err := parseSpec(stored[0].Value)
	if err != nil && !cluster.IsOverlooked(err) {
		return
	}
	l.inferMatches(s)
	all := make([]candidate, len(p.Events))
	for i, e := range p.Events {
		all[i].ref = e.Event
		if m := l.entries[e.State.dir()][e.Event].Match; m != matchInherited || c.All != "" {
			all[i].match = m
		}
	}
	get := func(ctx context.Context, ref string) (events.Event, error) {
		topic, id, at, err := events.ParseRef(ref)
		if err != nil || s.Source.jetstream != nil {
			return events.Event{}, errors.ErrUnsupported
		}
		return events.Read(ctx, o.store, events.Listed{Topic: topic, ID: id, At: at, Path: events.Root + at.Name})
	}
	found := s.lookUp(ctx, get, slices.DeleteFunc(all, s.hasSelected))
	p.Events = slices.DeleteFunc(p.Events, func(e Delivery) bool { return found.withheld[e.Event] != nil })
	p.Withheld, p.Unchecked = len(found.withheld), found.unchecked+len(found.gone) // get misses a key that differs from its ID
}
