package term

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/internal/text"
)

// Screen prints lines as things happen and, on a terminal, keeps a few lines with the present state below them.
// Elsewhere it prints lines only. It is used by one goroutine.
type Screen struct {
	w          io.Writer
	tty        *os.File        // nil: not a terminal
	Footer     func() []string // returns the lines of the present state
	drawnLines int             // lines of the footer that are on the terminal,
	shown      []string        // and what they were made of
}

// NewScreen returns a Screen without a footer.
func NewScreen(w io.Writer) *Screen {
	s := &Screen{w: Raw(w), Footer: func() []string { return nil }}
	s.tty = Terminal(w)
	return s
}

// Terminal returns a stream of this process if it is a terminal, else nil.
func Terminal(stream any) *os.File {
	if w, ok := stream.(io.Writer); ok {
		stream = Raw(w)
	}
	f, ok := stream.(*os.File)
	if !ok {
		return nil
	}
	if _, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ); err != nil {
		return nil
	}
	return f
}

// Width returns how many characters fit into a line of a stream, 0 when it is no terminal.
func Width(stream any) int {
	tty := Terminal(stream)
	if tty == nil {
		return 0
	}
	if size, err := unix.IoctlGetWinsize(int(tty.Fd()), unix.TIOCGWINSZ); err == nil && size.Col > 0 {
		return int(size.Col)
	}
	return 80
}

// Print prints lines above the footer. What others have sent is among them, and does nothing to the terminal.
func (s *Screen) Print(format string, args ...any) {
	lines := text.Visible(fmt.Sprintf(format, args...), '\n', '\t')
	if s.tty == nil {
		fmt.Fprintln(s.w, lines)
		return
	}
	fmt.Fprintf(s.w, "%s%s\n", s.clearSequence(), lines)
	s.drawFooter()
}

// Refresh draws the footer again if it has changed.
func (s *Screen) Refresh() {
	if s.tty == nil || slices.Equal(s.Footer(), s.shown) {
		return
	}
	fmt.Fprint(s.w, s.clearSequence())
	s.drawFooter()
}

// Leave lets the footer stand as it is; what is printed from now on comes below it.
func (s *Screen) Leave() {
	s.drawnLines, s.shown = 0, nil
	s.Footer = func() []string { return nil }
}

// clearSequence is what moves to the footer's first line and clears the rest of the terminal.
func (s *Screen) clearSequence() string {
	if s.drawnLines == 0 {
		return ""
	}
	return fmt.Sprintf("\x1b[%dA\x1b[J", s.drawnLines)
}

// drawFooter writes the footer, cut to the width of the terminal: a line that wraps could not be wiped.
func (s *Screen) drawFooter() {
	width := Width(s.tty)
	s.shown = s.Footer()
	lines := slices.Clone(s.shown)
	s.drawnLines = len(lines)
	for i, line := range lines {
		runes := []rune(text.Visible(line))
		lines[i] = string(runes[:min(len(runes), width-1)])
	}
	if len(lines) > 0 {
		fmt.Fprintln(s.w, strings.Join(lines, "\n"))
	}
}

// IsTerminal reports whether the footer is shown.
func (s *Screen) IsTerminal() bool { return s.tty != nil }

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
