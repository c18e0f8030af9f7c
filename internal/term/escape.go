package term

import (
	"io"
	"sync"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/text"
)

// Escape returns a writer that passes everything through text.Visible, except for newlines and tabs. Control and
// bidirectional characters thus never reach w, and encoded JSON keeps its value. It is safe for concurrent use.
func Escape(w io.Writer) io.Writer { return &escaper{w: w} }

// Raw returns the writer that was given to Escape, or w itself. It is for cursor movements, child processes, and data
// that must not be changed.
func Raw(w io.Writer) io.Writer {
	if e, ok := w.(*escaper); ok {
		return e.w
	}
	return w
}

type escaper struct {
	w       io.Writer
	mu      sync.Mutex
	partial string // the start of a character that the next Write completes
}

func (e *escaper) Write(p []byte) (int, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	s := e.partial + string(p)
	end := max(0, len(s)-utf8.UTFMax)
	for end < len(s) && utf8.FullRuneInString(s[end:]) {
		end++
	}
	e.partial = s[end:]
	if _, err := io.WriteString(e.w, text.Visible(s[:end], '\n', '\t')); err != nil {
		return 0, err
	}
	return len(p), nil
}
