package events

import (
	"errors"
	"fmt"

	"github.com/drm-cluster/drm/internal/base/cloudevent"
)

// Errors that publishers can test for.
var (
	// ErrInvalid means that the event's topic, id or attributes are invalid, or that its JSON data is nested more than
	// 256 levels deep.
	ErrInvalid = errors.New("the event is invalid")
	// ErrTooLarge means that the event is larger than 1,400 KiB as stored.
	ErrTooLarge = errors.New("the event is too large")
	// ErrFull is backpressure: the topic accepts no events at present, because its webhooks are too far behind or etcd
	// is nearly full.
	ErrFull = errors.New("the topic is full")
	// ErrConflict means that a different event has the same ID.
	ErrConflict = errors.New("another event of this topic has this id")
)

// Receipt is the result of publishing one event.
type Receipt struct {
	ID        string // generated if the publisher gave none, and changed if the id was taken
	At        Position
	Duplicate bool  // the same event was already published, so nothing was written
	Err       error // why the event was not published
	Found     Event // with ErrConflict: the existing event, which the caller may recognize as the same
}

// CheckTopic returns an ErrInvalid error if name is not a valid topic name.
func CheckTopic(name string) error {
	if !cloudevent.ValidTopic(name) {
		return fmt.Errorf("%w: its topic is %q; it must have 1 to %d letters, digits and . _ -", ErrInvalid, name, cloudevent.MaxTopicLen)
	}
	return nil
}
