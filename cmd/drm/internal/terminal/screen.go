package terminal

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/internal/base/text"
)

// Screen prints lines and, on a terminal, keeps a footer with the current state below them. On other outputs it prints
// only the lines. It is not safe for concurrent use.
type Screen struct {
	w          io.Writer
	tty        *os.File        // nil if w is not a terminal
	Footer     func() []string // returns the footer's current lines
	drawnLines int             // number of footer lines on the terminal
	shown      []string        // the last result of Footer that was drawn
}

// NewScreen returns a Screen without a footer.
func NewScreen(w io.Writer) *Screen {
	s := &Screen{w: Raw(w), Footer: func() []string { return nil }}
	s.tty = File(w)
	return s
}

// File returns the file behind stream if it is a terminal, and nil otherwise.
func File(stream any) *os.File {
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

// Width returns the width of stream in columns, or 0 if it is not a terminal.
func Width(stream any) int {
	tty := File(stream)
	if tty == nil {
		return 0
	}
	if size, err := unix.IoctlGetWinsize(int(tty.Fd()), unix.TIOCGWINSZ); err == nil && size.Col > 0 {
		return int(size.Col)
	}
	return 80
}

// Print formats and prints a line above the footer. It escapes control characters, because the arguments may contain
// untrusted text.
func (s *Screen) Print(format string, args ...any) {
	lines := text.EscapeControls(fmt.Sprintf(format, args...), '\n', '\t')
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

// DetachFooter stops updating the footer. The footer stays on the terminal, and later output appears below it.
func (s *Screen) DetachFooter() {
	s.drawnLines, s.shown = 0, nil
	s.Footer = func() []string { return nil }
}

// clearSequence returns the escape sequence that moves the cursor to the footer's first line and erases everything from
// there.
func (s *Screen) clearSequence() string {
	if s.drawnLines == 0 {
		return ""
	}
	return fmt.Sprintf("\x1b[%dA\x1b[J", s.drawnLines)
}

// drawFooter writes the footer, truncated to the terminal's width, because clearSequence does not account for wrapped
// lines.
func (s *Screen) drawFooter() {
	width := Width(s.tty)
	s.shown = s.Footer()
	lines := slices.Clone(s.shown)
	s.drawnLines = len(lines)
	for i, line := range lines {
		runes := []rune(text.EscapeControls(line))
		lines[i] = string(runes[:min(len(runes), width-1)])
	}
	if len(lines) > 0 {
		fmt.Fprintln(s.w, strings.Join(lines, "\n"))
	}
}

// IsTerminal reports whether the output is a terminal, and thus shows the footer.
func (s *Screen) IsTerminal() bool { return s.tty != nil }

// Escape returns a writer that passes everything through text.EscapeControls, except for newlines and tabs. Control and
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
	if _, err := io.WriteString(e.w, text.EscapeControls(s[:end], '\n', '\t')); err != nil {
		return 0, err
	}
	return len(p), nil
}
