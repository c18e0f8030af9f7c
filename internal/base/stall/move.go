package stall

// An optional move is one that no operator has asked for: for balance, as a trial, or away from an ailing node. A
// buffer changes with every message, so a condition would be out of date. The node therefore asks the run, when it
// chooses the move and again just before it stops the run.

// MoveVerdict is a run's answer to whether it may make an optional move.
type MoveVerdict int

// The verdicts.
const (
	Move          MoveVerdict = iota // the usual stop loses nothing that would survive here
	MoveWhenEmpty                    // the run has caught up, and may stop reading to deliver the little that it has
	Stay                             // a move would discard messages
)

// StayPrefix precedes the reason for the verdict Stay in a run's error, from which drm rebalance reads it.
const StayPrefix = "the feed stays on this node: "

// SetJudge sets the function that JudgeMove calls. The function must not block.
func (hooks *Hooks) SetJudge(judge func() MoveVerdict) { hooks.judge.Store(&judge) }

// HasJudge reports whether the run has set a judge, as every feed does.
func (hooks *Hooks) HasJudge() bool { return hooks.judge.Load() != nil }

// JudgeMove returns whether the run may make an optional move now.
func (hooks *Hooks) JudgeMove() MoveVerdict {
	if hooks.leftover.Load() != nil {
		return Stay
	}
	if judge := hooks.judge.Load(); judge != nil {
		return (*judge)()
	}
	return Move
}

// Backlog is what a feed knows about its undelivered messages. Its buffer derives the MoveVerdict from that.
type Backlog struct {
	Queued, Settled uint64 // positions; they are equal if the sink has everything
	CanWait         bool   // the feed has no buffer, and its source usually sends the unsettled messages again
	Replayable      bool   // the source surely sends the unsettled messages again
	Overflows       bool   // the full buffer has dropped a message, and the sink has accepted none since
	Unread          bool   // more messages wait in a connection that can't replay
	Disconnected    bool   // the source's last connection has ended, if only behind unread messages
	HadBadMessage   bool   // the sink has given up on a message of this run
}
