package pipeline

import "time"

const (
	// minWait is how long a read must have waited to show that no older data was on its way.
	minWait = 10 * time.Millisecond
	// maxLag is the lag beyond which a connection counts as behind.
	maxLag = time.Second
)

// Watermark finds the last time at which a connection was alive and caught up with its server, which is the only time
// that a gap may state as its start. That time is the arrival of data after which the reader had to wait:
//
//	data at 7.0 s, wait, data at 7.2 s, wait, stop at 19 s ─▶ 7.2 s; the connection may have been dead since
//
// A reader also waits between the parts of a backlog. So the time that it has spent away from the connection, or on the
// transfer of a message, is its lag, and nothing counts until it has been idle for as long. A Watermark is not safe for
// concurrent use.
type Watermark struct {
	ReadAt time.Time // when data last arrived
	// Replays means that the server was asked for earlier messages, whose age the connection does not show.
	Replays bool

	at  time.Time
	lag time.Duration
}

// NewWatermark returns the Watermark of a connection that was opened at now.
func NewWatermark(now time.Time) Watermark { return Watermark{ReadAt: now, at: now} }

// RecordRead records a read that lasted from began to ended. inMessage means that a message was incomplete before it.
func (w *Watermark) RecordRead(began, ended time.Time, gotData, inMessage bool) {
	waited, previous := ended.Sub(began), w.ReadAt
	switch {
	case !gotData: // a wait in vain doesn't reduce the lag, because the connection may have died during the backlog
	case inMessage:
		w.lag, w.ReadAt = w.lag+ended.Sub(previous), ended
	default:
		w.lag, w.ReadAt = max(0, w.lag+began.Sub(previous)-waited), ended
	}
	if waited >= minWait && w.lag < minWait && !inMessage {
		w.at = previous
	}
}

// LastCaughtUp returns the last time at which the connection had nothing left to handle.
func (w *Watermark) LastCaughtUp() time.Time { return w.at }

// FindGapStart returns the start of the gap for a message that is being read, or for the end of the connection. It is
// the zero time while the connection is behind, and if its server replays.
func (w *Watermark) FindGapStart() time.Time {
	if w.Replays || w.lag > maxLag {
		return time.Time{}
	}
	return w.at
}
