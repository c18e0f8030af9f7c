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

// New returns a handler that writes JSON if format is "json", and text otherwise. Both formats write durations with
// their unit ("1.5s"), and truncate long values.
func New(w io.Writer, format string, level slog.Leveler) slog.Handler {
	options := &slog.HandlerOptions{Level: level, ReplaceAttr: formatAttr}
	if format == "json" {
		return slog.NewJSONHandler(w, options)
	}
	return slog.NewTextHandler(w, options)
}

// maxValueBytes limits the length of a logged value. An error about a spec or key may quote a megabyte of it.
const maxValueBytes = 4 << 10

// formatAttr is the ReplaceAttr hook of New: it formats durations and truncates long strings and errors.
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

// Level returns the level for a value of --log-level, which the flag has validated.
func Level(name string) slog.Level {
	var level slog.Level
	_ = level.UnmarshalText([]byte(name))
	return level
}

// limitHandler is a slog.Handler with a rate limit of linesPerSecond. It logs how many lines it has suppressed. Errors
// are never suppressed, and there is no limit at level debug. Handlers made by WithAttrs and WithGroup share the limit.
type limitHandler struct {
	slog.Handler
	*lineBudget
	key lineKey // as far as WithAttrs has set it
}

// repeatsPerSecond is the rate limit for the lines of one resource that have the same message, so that a resource that
// logs for each event doesn't use up linesPerSecond.
const repeatsPerSecond = 10

// lineKey identifies the lines that share repeatsPerSecond.
type lineKey struct{ kind, resource, message string }

// readAttr records a if it names the kind or the resource.
func (k *lineKey) readAttr(a slog.Attr) {
	switch a.Key {
	case "kind":
		k.kind = a.Value.String()
	case "resource":
		k.resource = a.Value.String()
	}
}

// lineBudget counts the lines of the current second.
type lineBudget struct {
	root slog.Handler // receives the count of suppressed lines

	mu          sync.Mutex // guards the fields below
	windowStart time.Time
	lines       int
	repeats     map[lineKey]int // counts only allowed lines, so it has at most linesPerSecond keys
	suppressed  int
}

// Limit returns a handler that passes at most linesPerSecond lines below level error on to another handler, and
// among them at most repeatsPerSecond with the same resource and message.
func Limit(to slog.Handler) slog.Handler {
	return limitHandler{Handler: to, lineBudget: &lineBudget{root: to, repeats: map[lineKey]int{}}}
}

// Handle implements slog.Handler.
func (l limitHandler) Handle(ctx context.Context, r slog.Record) error {
	if l.Enabled(ctx, slog.LevelDebug) || r.Level >= slog.LevelError {
		return l.Handler.Handle(ctx, r)
	}
	key := l.key
	key.message = r.Message
	for a := range r.Attrs {
		key.readAttr(a)
	}
	allowed, suppressed := l.allowLine(key, r.Time)
	if suppressed > 0 {
		sum := slog.NewRecord(r.Time, slog.LevelWarn, "log lines about single resources were suppressed by the rate limit", 0)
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

// allowLine counts a line, and reports whether the limit allows it. The first call in a new second also returns how
// many lines the previous second suppressed.
func (b *lineBudget) allowLine(key lineKey, now time.Time) (allowed bool, suppressed int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if now.Sub(b.windowStart) >= time.Second {
		suppressed, b.windowStart, b.lines, b.suppressed = b.suppressed, now, 0, 0
		clear(b.repeats)
	}
	if b.lines == linesPerSecond || key.resource != "" && b.repeats[key] == repeatsPerSecond {
		b.suppressed++
		return false, suppressed
	}
	b.lines++
	b.repeats[key]++
	return true, suppressed
}

// WithAttrs implements slog.Handler.
func (l limitHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	key := l.key
	for _, a := range attrs {
		key.readAttr(a)
	}
	return limitHandler{l.Handler.WithAttrs(attrs), l.lineBudget, key}
}

// WithGroup implements slog.Handler.
func (l limitHandler) WithGroup(name string) slog.Handler {
	return limitHandler{l.Handler.WithGroup(name), l.lineBudget, l.key}
}

// CaptureLibraries sends to h the lines that net/http and gRPC would write to standard error, where they could block a
// connection. It changes process-wide settings: call it from a main package, before the first connection is made.
func CaptureLibraries(h slog.Handler) {
	slog.SetDefault(slog.New(h)) // also redirects package log, which net/http uses
	if os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL") == "" {
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, slog.NewLogLogger(h, slog.LevelError).Writer()))
	}
}
