package command

import (
	"bytes"
	"context"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/mask"
)

const (
	// maxLineBytes is how much of a line is kept. It is the beginning, which masking needs to recognise a secret.
	maxLineBytes = 4096
	// stderrPatience is how long the end of a run waits for a standard error that blocks.
	stderrPatience = time.Second
)

// stderrRelay copies a command's standard error and keeps the last line that is not blank.
type stderrRelay struct {
	to   io.Writer
	done chan struct{}

	mu            sync.Mutex
	last, partial []byte
}

// relayStderr copies from in the background, and closes it at its end.
func relayStderr(from *pipe, to io.Writer) *stderrRelay {
	r := &stderrRelay{to: to, done: make(chan struct{})}
	go func() {
		defer close(r.done)
		defer from.close()
		_, _ = io.Copy(r, from) // Write doesn't fail, and a failed read ends the output
	}()
	return r
}

// Write implements io.Writer. A closed log is no error: it must not end the command.
func (r *stderrRelay) Write(b []byte) (int, error) {
	r.mu.Lock()
	for line := range bytes.Lines(b) {
		r.partial = append(r.partial, line[:min(len(line), maxLineBytes-len(r.partial))]...)
		if len(bytes.TrimSpace(r.partial)) > 0 {
			r.last = append(r.last[:0], r.partial...)
		}
		if line[len(line)-1] == '\n' {
			r.partial = r.partial[:0]
		}
	}
	r.mu.Unlock()
	_, _ = r.to.Write(b)
	return len(b), nil
}

// awaitLastLine waits briefly for the end of the output, and returns its last line without secrets.
func (r *stderrRelay) awaitLastLine(ctx context.Context) string {
	select {
	case <-r.done:
	case <-ctx.Done():
	case <-time.After(stderrPatience):
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return mask.Text(strings.ToValidUTF8(string(bytes.TrimSpace(r.last)), ""))
}
