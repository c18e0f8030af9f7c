package logs

import (
	"context"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/grpclog"
)

// New returns a logger with the level that can be changed, text or JSON. In both, durations are written
// as people write them ("1.5s"): a reader of the log is not to guess the unit.
func New(w io.Writer, format string, level slog.Leveler) slog.Handler {
	options := &slog.HandlerOptions{Level: level, ReplaceAttr: formatAttr}
	if format == "json" {
		return slog.NewJSONHandler(w, options)
	}
	return slog.NewTextHandler(w, options)
}

// maxValueBytes is how many bytes of a value are logged: what is said of specs and keys may repeat a million of theirs.
const maxValueBytes = 4 << 10

func formatAttr(_ []string, a slog.Attr) slog.Attr {
	switch a.Value.Kind() {
	case slog.KindDuration:
		a.Value = slog.StringValue(a.Value.Duration().Round(time.Microsecond).String())
	case slog.KindString:
		a.Value = slog.StringValue(truncate(a.Value.String()))
	case slog.KindAny:
		if err, ok := a.Value.Any().(error); ok && len(err.Error()) > maxValueBytes {
			a.Value = slog.StringValue(truncate(err.Error()))
		}
	}
	return a
}

func truncate(s string) string {
	if len(s) <= maxValueBytes {
		return s
	}
	return strings.ToValidUTF8(s[:maxValueBytes], "") + "…"
}

// Level is the level named by --log-level; the flag takes no other words.
func Level(name string) slog.Level {
	var level slog.Level
	_ = level.UnmarshalText([]byte(name))
	return level
}

// limitHandler lets only so many lines a second through, and then says how many were left out: when ten thousand
// connections are refused again and again, nobody reads a line about each. At level debug nothing is left out. Handlers
// made by WithAttrs and WithGroup share the limit.
type limitHandler struct {
	slog.Handler
	*lineBudget
}

// lineBudget is what is left of the lines of a second.
type lineBudget struct {
	root slog.Handler // says how many were left out

	mu          sync.Mutex // protects the rest
	windowStart time.Time  // when it began
	lines       int
	suppressed  int // left out in it
}

// Limit returns a handler that lets so many lines through to another.
func Limit(to slog.Handler) slog.Handler { return limitHandler{to, &lineBudget{root: to}} }

// Handle implements slog.Handler.
func (l limitHandler) Handle(ctx context.Context, r slog.Record) error {
	if l.Enabled(ctx, slog.LevelDebug) || r.Level >= slog.LevelError {
		return l.Handler.Handle(ctx, r)
	}
	allowed, suppressed := l.allowLine(r.Time)
	if suppressed > 0 {
		sum := slog.NewRecord(r.Time, slog.LevelWarn, "lines about single resources were left out", 0)
		sum.AddAttrs(slog.Int("count", suppressed), slog.String("hint", "level debug shows each"))
		if err := l.root.Handle(ctx, sum); err != nil {
			return err
		}
	}
	if !allowed {
		return nil
	}
	return l.Handler.Handle(ctx, r)
}

// allowLine uses up one line of the budget, if any is left. more is how many lines the last second left out, told once.
func (b *lineBudget) allowLine(now time.Time) (allowed bool, suppressed int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if now.Sub(b.windowStart) >= time.Second {
		suppressed, b.windowStart, b.lines, b.suppressed = b.suppressed, now, 0, 0
	}
	if b.lines == linesPerSecond {
		b.suppressed++
		return false, suppressed
	}
	b.lines++
	return true, suppressed
}

// WithAttrs implements slog.Handler.
func (l limitHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return limitHandler{l.Handler.WithAttrs(attrs), l.lineBudget}
}

// WithGroup implements slog.Handler.
func (l limitHandler) WithGroup(name string) slog.Handler {
	return limitHandler{l.Handler.WithGroup(name), l.lineBudget}
}

// CaptureLibraries sends to h the lines that net/http and gRPC would write to standard error, where they could block a
// connection. It changes process-wide settings: call it from a main package, before the first connection is made.
func CaptureLibraries(h slog.Handler) {
	slog.SetDefault(slog.New(h)) // also redirects package log, which net/http uses
	if os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL") == "" {
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, slog.NewLogLogger(h, slog.LevelError).Writer()))
	}
}
