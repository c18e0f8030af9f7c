package cluster

import (
	"encoding/json"
	"errors"
	"slices"
	"time"
)

// A claim is written before its runner starts, and many runners have to connect first. So a claim can't tell for how
// long nobody truly ran the resource; its holder does, some moments later, of all that has come to it in one key.

// Opener is a Runner whose runs have something to open first, such as a connection. Opens tells whether that is open in
// a state of its kind. Runs of other runners are open as they begin, moments after their claims say.
type Opener interface {
	Opens(state string) bool
}

// Opened tells when a resource was open at a new holder.
type Opened struct {
	Resource string   `json:"resource"` // KIND/ID
	Epoch    int64    `json:"epoch,string"`
	Gap      Duration `json:"gap"` // for how long nobody had run it by then
}

// Runs is what a node says of what came to it last.
type Runs struct {
	Opened []Opened `json:"opened"`
}

// RunsPath is where a node says so.
func RunsPath(node string) string { return RunsRoot + node }

const (
	// RunsRoot is what the paths of all Runs begin with.
	RunsRoot = "runs/"
	// FormRuns is the form of Runs.
	FormRuns = "runs/1"
	// openedMost is how many resources one Runs is about at most, so that it fits into a request.
	openedMost = 4000
)

// reporter returns the Claim.Report of a run, which also notes when the run is open. An attempt in vain ends the wait
// for that: how long it goes on is told as the trouble that it is.
func (r *run) reporter(runner Runner) func(Condition) {
	opener, _ := runner.(Opener)
	return func(c Condition) {
		r.condition.Store(r.term.conditions.share(c))
		if opener != nil && r.open.Load() == 0 && (c.Attempts > 0 || opener.Opens(c.State)) {
			r.open.Store(int64(r.term.cfg.Clock()))
		}
	}
}

// awaitOpen has others told when a hold is open that nobody had run since a while ago.
func (l *Loop) awaitOpen(h *hold, since, now Instant) {
	if len(l.opening) == 0 {
		l.toldAt = now
	}
	h.runless = since
	l.opening = append(l.opening, h)
}

// noteOpened notes that a hold is open, once it is.
func (l *Loop) noteOpened(h *hold) {
	if h.runless == 0 || h.run == nil {
		return
	}
	if open := Instant(h.run.open.Load()); open != 0 {
		gap := Duration(open.Sub(h.runless).Round(time.Millisecond))
		l.opened = append(l.opened, Opened{h.key.String(), h.run.epoch, gap})
		h.runless = 0
	}
}

// tellOpened tells others what is open: when all is, and once a second while some isn't.
func (l *Loop) tellOpened(now Instant) {
	if now.Sub(l.lookedAt) < tick {
		return
	}
	l.lookedAt = now
	l.opening = slices.DeleteFunc(l.opening, func(h *hold) bool {
		l.noteOpened(h)
		return h.runless == 0 || l.holds[h.key] != h
	})
	if l.telling || now < l.quietTo || len(l.opened) == 0 || len(l.opening) > 0 && now.Sub(l.toldAt) < checkEvery {
		return
	}
	l.toldAt = now
	if !l.AllRead(FormRuns) {
		l.opened = nil
		return
	}
	some := l.opened[:min(len(l.opened), openedMost)]
	text, err := json.Marshal(Runs{some})
	if err != nil {
		panic(err) // strings and numbers always encode
	}
	l.telling, l.opened = true, l.opened[len(some):]
	l.post(request{
		op: Op{Path: RunsPath(l.cfg.Self.ID), Value: text, Lease: l.term.id.Lease(0)},
		then: func(res Result, _ Answer, err error) {
			if l.telling = false; !res.Done && !errors.Is(err, ErrRefused) { // else the claims have told nearly as much
				l.opened = slices.Concat(some, l.opened)
				l.quietTo = l.cfg.Clock().Add(checkEvery)
			}
		},
	})
}
