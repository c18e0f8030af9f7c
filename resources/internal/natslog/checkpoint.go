package natslog

import (
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/eventlog"
)

// This file holds what a reader knows about a JetStream stream besides its position.
//
// A server says neither which subjects its deleted messages had, nor reliably whether a stream is still the same. The
// reader therefore records what it has seen, and the webhook stores that in its cursor.

// AfterAllNames sorts after the name of every event. Without it, a position would be before the message with its
// sequence number, which an existing consumer may still deliver.
const AfterAllNames = "~"

// Checkpoint is the checkpoint of one reader. The zero value means that the reader has never seen the stream.
//
// Every sequence up to Through is accounted for: its message was consumed, has another subject, was reported as lost,
// or is one of those that Expected and Read count.
type Checkpoint struct {
	Created  time.Time `json:"created"`            // of the stream, as the server last reported it
	LastSeq  uint64    `json:"last_seq,string"`    // the highest sequence seen
	LastTime time.Time `json:"last_time,omitzero"` // the latest time of a message seen, on the server's clock
	// SeenAt is when the stream was last seen, on the server's clock. No message up to LastSeq is later. That is not true
	// of LastTime: if a stream's last sequence has no message, the server reports an earlier time for it, or none.
	SeenAt time.Time `json:"seen_at,omitzero"`

	Consumed uint64 `json:"consumed,string"` // the furthest position of the webhook
	Through  uint64 `json:"through,string"`
	// Expected is the number of messages in (Consumed, Through] that were seen, and have yet to be read.
	Expected int       `json:"expected,omitempty"`
	Subjects uint32    `json:"subjects,omitempty"` // a hash of the subjects to which Expected applies
	Time     time.Time `json:"time,omitzero"`      // no message after Through is older
	// Holes is the number of sequences after Through that already had no message when the reader first saw the stream.
	Holes uint64 `json:"holes,string,omitempty"`

	// Read has the ascending sequences after Consumed whose messages are in memory. Its elements are never modified.
	Read []uint64 `json:"-"`
	// Backlog is the number of messages that the reader has not returned yet.
	Backlog int `json:"-"`
	// KeepsAcked means that the stream is known to keep acknowledged messages, unlike a work queue or an interest stream.
	KeepsAcked bool `json:"-"`
	// FullAt is the consumer's max_ack_pending, if this read has found that it holds back messages, and otherwise 0.
	FullAt int `json:"-"`
	// Deselected has the refs of unacknowledged messages whose subjects the reader no longer selects. The caller must
	// settle them.
	Deselected []string `json:"-"`
	// SurveyAt is when the reader wants to look at the stream again.
	SurveyAt time.Time `json:"-"`
	// The stream's limits will soon pass a stored checkpoint whose Through is below StaleBelow, or whose Time is before
	// StaleBefore. The next reader would then have to report a possible loss.
	StaleBelow  uint64    `json:"-"`
	StaleBefore time.Time `json:"-"`
}

// IsZero reports whether the reader has never seen the stream.
func (s Checkpoint) IsZero() bool { return s.Created.IsZero() }

// Consume records that the webhook's position has reached seq.
func (s *Checkpoint) Consume(seq uint64) {
	s.Consumed, s.Through = max(s.Consumed, seq), max(s.Through, seq)
	n, _ := slices.BinarySearch(s.Read, s.Consumed+1)
	s.Read = s.Read[n:]
}

// ForgetRead returns the checkpoint for a reader that must read the messages in memory again.
func (s Checkpoint) ForgetRead() Checkpoint {
	s.Expected, s.Read = s.Expected+len(s.Read), nil
	return s
}

// ShouldReplace reports whether s is worth a write of its own in place of stored. isLast means that the reader stops.
func (s Checkpoint) ShouldReplace(stored Checkpoint, isLast bool) bool {
	hasMoved, isStale := s.Through != stored.Through, stored.Through < s.StaleBelow || stored.Time.Before(s.StaleBefore)
	return !s.Created.Equal(stored.Created) || hasMoved && isStale || isLast && (hasMoved || isStale)
}

// RewindError reports that a stream has lost the messages after Kept, and gives their sequences to new ones.
type RewindError struct {
	Stream     string
	Kept, Seen uint64
}

func (e *RewindError) Error() string {
	return fmt.Sprintf("stream %s has lost its messages %d to %d, as in a power cut or a restore; the webhook continues with "+
		"those that were published since", e.Stream, e.Kept+1, e.Seen)
}

// Unwrap returns eventlog.ErrAnother, because later positions are no longer valid.
func (*RewindError) Unwrap() error { return eventlog.ErrAnother }
