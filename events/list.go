package events

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// Listed is an event that lies in the log, without what it says.
type Listed struct {
	Topic, ID string
	At        Position
	Path      string // of its key
}

// Ref is that of the event.
func (l Listed) Ref() string { return Event{Topic: l.Topic, ID: l.ID, At: l.At}.Ref() }

// List passes on what lies in some topics, names or globs, whoever publishes and reads meanwhile, in no order. It reads
// keys only; an error of each ends it.
func List(ctx context.Context, store *lease.Store, topics []string, each func(Listed) error) error {
	for i, glob := range topics {
		first, _, several := strings.Cut(glob, "*")
		if !several {
			first += "/"
		}
		err := store.List(ctx, lease.Range{Below: Root + first, KeysOnly: true}, func(b cluster.Batch) error {
			for _, r := range b.Records {
				l, ok := identify(r)
				met := slices.ContainsFunc(topics[:i], func(before string) bool { return Match(before, l.Topic) })
				if !ok || met || !Match(glob, l.Topic) {
					continue
				}
				if err := each(l); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("list topics %s: %w", glob, err)
		}
	}
	return nil
}

// Read returns a listed event; the error is ErrGone if it was deleted or overwritten since.
func Read(ctx context.Context, store *lease.Store, l Listed) (Event, error) {
	found, err := store.Read(ctx, l.Path)
	if err == nil && (found[0].Deleted || found[0].Rev != l.At.Rev) {
		err = ErrGone
	}
	if err != nil {
		return Event{}, fmt.Errorf("read event %s: %w", l.Ref(), err)
	}
	return readEvent(found[0]), nil
}
