//go:build e2e

package natslog

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/testing/natstest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// mirrorRig is a rig whose stream ORDERS mirrors the stream ALL. It can take the files of a stream away, and put an
// earlier copy back.
type mirrorRig struct {
	*rig
	copies string
}

// newMirrorRig returns a rig with the messages e0 to e5. The copy "early" has the first three of each stream, and the copy
// "late" all of them.
func newMirrorRig(t *testing.T) mirrorRig {
	r := mirrorRig{newRigOn(t, natstest.Start(t)), t.TempDir()}
	natstest.CreateStream(t, r.js, "ALL", "orders.>")
	r.createMirror("ALL")
	for i, name := range []string{"early", "late"} {
		r.publish("orders.eu", 3*i, 3*i+3)
		r.awaitEnd(3*i + 3)
		r.save(name)
	}
	return r
}

func (r mirrorRig) createMirror(origin string) {
	r.t.Helper()
	if _, err := r.js.CreateStream(r.t.Context(), jetstream.StreamConfig{Name: "ORDERS", Mirror: &jetstream.StreamSource{Name: origin}}); err != nil {
		r.t.Fatal(err)
	}
}

// awaitEnd waits until the mirror has reached a sequence.
func (r mirrorRig) awaitEnd(seq int) {
	r.t.Helper()
	wait.UntilState(r.t, fmt.Sprint("the mirror has message ", seq), func() (bool, string) {
		stream, err := r.js.Stream(r.t.Context(), "ORDERS")
		return err == nil && stream.CachedInfo().State.LastSeq >= uint64(seq), fmt.Sprint(err)
	})
}

// whileStopped stops the server, calls change with the directory of its streams, and starts it again.
func (r mirrorRig) whileStopped(change func(streams string) error) {
	r.t.Helper()
	r.Stop()
	if err := change(filepath.Join(r.Options.StoreDir, "jetstream", "$G", "streams")); err != nil {
		r.t.Fatal(err)
	}
	r.Start(r.t)
	r.js = r.JetStream(r.t)
}

// save copies all streams under a name.
func (r mirrorRig) save(name string) {
	r.whileStopped(func(streams string) error { return os.CopyFS(filepath.Join(r.copies, name), os.DirFS(streams)) })
}

// restore leaves the server with only the given copies, such as "early/ALL".
func (r mirrorRig) restore(copies ...string) {
	r.whileStopped(func(streams string) error {
		err := os.RemoveAll(streams)
		for _, name := range copies {
			err = errors.Join(err, os.CopyFS(filepath.Join(streams, filepath.Base(name)), os.DirFS(filepath.Join(r.copies, name))))
		}
		return err
	})
}

// consume returns a reader that has consumed n messages.
func (r mirrorRig) consume(n int) *Stream {
	s := r.open("")
	r.expectEvents(s, 0, n)
	s.checkpoint.Consume(s.last)
	return s
}

// surveyAgain surveys the stream, on a new connection if the last one was lost, and returns the error.
func (r mirrorRig) surveyAgain(s *Stream) (err error) {
	r.t.Helper()
	wait.Until(r.t, "the reader is connected", func() bool {
		_, _, err := s.lookupStream(r.t.Context())
		return err == nil
	})
	_, _, err = s.Poll(r.t.Context(), 0, events.Position{})
	return err
}

// expectWait returns the successor of s, and checks that it waits for the mirror.
func (r mirrorRig) expectWait(s *Stream) *Stream {
	r.t.Helper()
	s = r.restart(s, "")
	r.positions[s] = int64(s.last)
	if err := r.surveyAgain(s); !strings.Contains(fmt.Sprint(err), "waiting for the mirror ORDERS") || errors.Is(err, eventlog.ErrAnother) {
		r.t.Fatalf("got %v; want the reader to wait for the mirror", err)
	}
	return s
}

// expectRewind checks that the reader takes only the first kept messages for those that it has seen.
func (r mirrorRig) expectRewind(s *Stream, kept uint64) {
	r.t.Helper()
	err := r.surveyAgain(s)
	if rewind, ok := errors.AsType[*RewindError](err); !ok || rewind.Kept != kept {
		r.t.Errorf("got %v; want the loss of the messages after %d", err, kept)
	}
}

// The reader continues at its position, whether that is before or within what the mirror has lost, or the mirror was
// created again.
func TestMirrorFetchesItsEndAgain(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		consumed    int
		isRecreated bool
	}{{2, false}, {4, false}, {6, false}, {6, true}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			t.Parallel()
			r := newMirrorRig(t)
			s := r.consume(c.consumed)
			if c.isRecreated {
				r.restore()
				r.createMirror("ALL")
			} else {
				r.restore("early/ORDERS")
			}
			s = r.expectWait(s)
			r.save("behind")
			r.restore("behind/ORDERS", "late/ALL")
			r.publish("orders.eu", 6, 8)
			r.awaitEnd(8)
			if err := r.surveyAgain(s); err != nil {
				t.Fatalf("got %v; want no error once the mirror has caught up", err)
			}
			r.expectEvents(s, c.consumed, 8)
		})
	}
}

// The origin has lost the same messages, and has given their sequences to new ones before the reader last saw the mirror.
func TestMirrorFetchesNewerMessages(t *testing.T) {
	t.Parallel()
	for _, end := range []int{4, 6, 8} {
		t.Run(fmt.Sprint(end), func(t *testing.T) {
			t.Parallel()
			r := newMirrorRig(t)
			r.restore("early/ALL")
			r.publish("orders.eu", 103, 100+end)
			r.save("rewound")
			r.restore("late/ORDERS")
			s := r.consume(6)
			r.restore("early/ORDERS")
			s = r.expectWait(s)
			r.restore("early/ORDERS", "rewound/ALL")
			r.awaitEnd(end)
			r.expectRewind(s, 3)
		})
	}
}

// A mirror is created again, and is still empty when the reader sees it. It then gets the messages of another stream.
func TestMirrorOfAnotherStream(t *testing.T) {
	t.Parallel()
	for _, isOlder := range []bool{false, true} {
		t.Run(fmt.Sprint("older ", isOlder), func(t *testing.T) {
			t.Parallel()
			r := mirrorRig{newRigOn(t, natstest.Start(t)), t.TempDir()}
			names := []string{"ALL", "OTHER"}
			if isOlder {
				slices.Reverse(names)
			}
			for _, name := range names {
				natstest.CreateStream(t, r.js, name, name)
				r.publish(name, 0, 3)
			}
			r.save("origins")
			r.createMirror("ALL")
			s := r.consume(3)
			r.restore()
			r.createMirror("OTHER")
			s = r.expectWait(s)
			r.save("empty")
			r.restore("empty/ORDERS", "origins/OTHER")
			r.awaitEnd(3)
			err := r.surveyAgain(s)
			if rewind, _ := errors.AsType[*RewindError](err); !errors.Is(err, eventlog.ErrAnother) || rewind != nil && rewind.Kept > 0 {
				t.Errorf("got %v; want another log from its start", err)
			}
		})
	}
}

// The origin has deleted the messages that the mirror has lost. That is a loss only if they were unread.
func TestMirrorCannotFetchItsEndAgain(t *testing.T) {
	t.Parallel()
	for consumed, isLost := range map[int]bool{2: true, 4: true, 6: false} {
		t.Run(fmt.Sprint(consumed), func(t *testing.T) {
			t.Parallel()
			r := newMirrorRig(t)
			s := r.consume(consumed)
			r.restore("late/ALL")
			r.publish("orders.eu", 6, 8)
			origin, err := r.js.Stream(t.Context(), "ALL")
			if err == nil {
				err = origin.Purge(t.Context(), jetstream.WithPurgeKeep(2))
			}
			if err != nil {
				t.Fatal(err)
			}
			r.save("purged")
			r.restore("early/ORDERS")
			s = r.expectWait(s)
			r.restore("early/ORDERS", "purged/ALL")
			r.awaitEnd(8)
			if err := r.surveyAgain(s); errors.Is(err, eventlog.ErrGap) != isLost || !isLost && err != nil {
				t.Fatalf("got %v; want a loss: %t", err, isLost)
			}
			r.expectEvents(s, min(consumed, 3), 3)
			r.expectEvents(s, 6, 8)
		})
	}
}
