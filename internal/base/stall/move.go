package stall

import "time"

// An optional move is one that no operator has asked for: for balance, as a trial, or away from an ailing node. A
// buffer changes with every message, so a condition would be out of date. The node therefore asks the run, when it
// chooses the move and again just before it stops the run.

// Verdict is a run's answer to whether it may make an optional move.
type Verdict int

// The verdicts.
const (
	Move          Verdict = iota // the usual stop loses nothing that would survive here
	MoveWhenEmpty                // the run may stop reading, and then needs time to deliver what it has
	Stay                         // a move would discard messages
)

// MaxFlush is how long a run with the verdict MoveWhenEmpty may deliver after its stop. It matters only if the sink
// fails just then. The source is not being read, so waiting for ever would lose more than it saves.
const MaxFlush = time.Minute

// StayPrefix precedes the reason for the verdict Stay in a run's error, from which drm rebalance reads it.
const StayPrefix = "the feed stays on this node: "

// SetJudge sets the function that JudgeMove calls. The function must not block.
func (g *Guard) SetJudge(judge func() Verdict) { g.judge.Store(&judge) }

// JudgeMove returns whether the run may make an optional move now.
func (g *Guard) JudgeMove() Verdict {
	if judge := g.judge.Load(); judge != nil {
		return (*judge)()
	}
	return Move
}

// BeginFlush lets the run deliver after its stop, until EndFlush. It must precede the stop.
func (g *Guard) BeginFlush() { g.flushEnd.Store(new(make(chan struct{}))) }

// EndFlush ends the time that BeginFlush has given, if any.
func (g *Guard) EndFlush() {
	if end := g.flushEnd.Swap(nil); end != nil {
		close(*end)
	}
}

// FindFlushEnd returns a channel that EndFlush closes, or nil if the run has no time for a flush. g may be nil.
func (g *Guard) FindFlushEnd() <-chan struct{} {
	if g == nil {
		return nil
	}
	if end := g.flushEnd.Load(); end != nil {
		return *end
	}
	return nil
}

// Backlog is what a feed knows about its undelivered messages. Its buffer derives the Verdict from that.
type Backlog struct {
	Queued, Settled uint64 // positions; they are equal if the sink has everything
	CanWait         bool   // the feed has no buffer, and its source usually sends the unsettled messages again
	Replayable      bool   // the source surely sends the unsettled messages again
	Overflows       bool   // the full buffer has dropped a message, and the sink has accepted none since
	Unread          bool   // more messages wait in a connection that can't replay
	Disconnected    bool   // the source's last connection has ended, if only behind unread messages
	HadBadMessage   bool   // the sink has given up on a message of this run
}
