package command

import (
	"bytes"
	"context"
	"io"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/mask"
	"github.com/drm-cluster/drm/internal/term"
)

const (
	// maxLineBytes is how much of a line is kept. It is the beginning, which masking needs to recognise a secret.
	maxLineBytes = 4096
	// shownLineLength is how much of the masked line goes into the status.
	shownLineLength = 300
	// stderrPatience is how long the end of a run waits for a standard error that blocks.
	stderrPatience = time.Second
)

var (
	colourCode = regexp.MustCompile("\x1b\\[[0-9;]*[A-Za-z]")
	anyURL     = regexp.MustCompile(`[A-Za-z][\w+.-]*://[^\s"]*[^\s"'),.:]`)
)

// stderrRelay copies a command's standard error and keeps the last line that is not blank.
type stderrRelay struct {
	to   io.Writer
	done chan struct{}

	mu            sync.Mutex
	last, partial []byte
	exception     []byte // the last line that begins with a name such as TypeError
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
			if name, _, _ := bytes.Cut(r.partial, []byte(" ")); bytes.Contains(name, []byte("Error")) {
				r.exception = append(r.exception[:0], r.partial...)
			}
			r.partial = r.partial[:0]
		}
	}
	r.mu.Unlock()
	_, _ = r.to.Write(b)
	return len(b), nil
}

// awaitLastLine waits briefly for the end of the output, and returns its last line without secrets. savePath is the value
// of $DRM_SAVE, which would otherwise be masked.
func (r *stderrRelay) awaitLastLine(ctx context.Context, savePath string) string {
	select {
	case <-r.done:
	case <-ctx.Done():
	case <-time.After(stderrPatience):
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	line := string(r.last)
	if strings.HasPrefix(line, "Node.js v") && r.exception != nil { // Node prints that after every uncaught exception
		line = string(r.exception)
	}
	line = colourCode.ReplaceAllString(strings.ToValidUTF8(line, ""), "")
	line = strings.ReplaceAll(line, savePath, "$DRM_SAVE")
	return term.Cut(strings.TrimSpace(mask.Text(anyURL.ReplaceAllStringFunc(line, mask.URL))), shownLineLength)
}
