package sink

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/drm-cluster/drm/metrics"
)

// stdoutSpec is the spec of a sink of type "stdout".
type stdoutSpec struct{ commonSpec }

func defaultStdout() *stdoutSpec { return &stdoutSpec{defaultCommon(metrics.SinkStdout, 1000)} }

func (s *stdoutSpec) check() error { return nil }

func (s *stdoutSpec) open(to Sink) target {
	if to.set.receive != nil {
		return to.set.receive
	}
	return &stdoutTarget{s, to.set.stdout}
}

// stdoutTarget writes each message as one line. Lines of different resources never interleave.
type stdoutTarget struct {
	spec   *stdoutSpec
	writer *sharedStdout
}

// send implements target. It writes the batch with one write.
func (s *stdoutTarget) send(ctx context.Context, batch []Message) error {
	buffer, pool := takeBodyBuffer(batch)
	lines, err := s.spec.appendLines((*buffer)[:0], batch)
	if err != nil {
		return err
	}
	if err := s.writer.write(ctx, lines); err != nil {
		return fmt.Errorf("write to standard output: %w", err)
	}
	*buffer = lines
	pool.Put(buffer) // only on success: an abandoned write may still read the buffer
	return nil
}

func (s *stdoutTarget) close() {}

// checkWrite implements localTarget.
func (s *stdoutTarget) checkWrite() error {
	if s.writer.isBlocked() {
		return errors.New("write to standard output: the write is blocked; check the program that reads this node's output")
	}
	return nil
}

func (s *stdoutTarget) findGroup() *writeGroup { return &s.writer.group }

// sharedStdout is the standard output of all sinks of a node.
type sharedStdout struct {
	*lineWriter
	group writeGroup
	lines []byte // memory for writeEntries
}

func newSharedStdout(w io.Writer) *sharedStdout {
	s := &sharedStdout{lineWriter: newLineWriter(w)}
	s.group.write = s.writeEntries
	return s
}

// writeEntries is writeGroup.write. If the write breaks off, the entries whose lines are complete have succeeded.
func (s *sharedStdout) writeEntries(entries []*groupEntry) {
	s.lock <- struct{}{}
	defer s.release()
	starts := make([]int, len(entries)+1) // of each entry's line
	entries = encodeLive(entries, func(n int, e *groupEntry) (err error) {
		s.lines, err = e.target.(*stdoutTarget).spec.appendLines(s.lines[:starts[n]], []Message{e.message})
		starts[n+1] = len(s.lines)
		return err
	})
	if len(entries) == 0 {
		return
	}
	written, err := s.writeLocked(s.lines)
	for n, e := range entries {
		if starts[n+1] <= written && written < len(s.lines) {
			e.finish(nil)
		} else {
			e.finish(err)
		}
	}
}
