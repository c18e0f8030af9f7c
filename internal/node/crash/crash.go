// Package crash finds the resource that has crashed a process, and holds it back if it keeps doing so.
//
// No library can recover a panic in a goroutine that a handler has started. But goroutines inherit profiler labels, and
// the runtime prints those of the goroutine that ended the process:
//
//	worker:      LabelRun ─▶ the handler's goroutines ─▶ panic ─▶ the runtime's report
//	supervisor:  FindCause(report) ─▶ Record, in etcd ─▶ the next holder adopts the status
//
// A crash without a label names no resource. That includes a callback of time.AfterFunc, which inherits none.
package crash

import (
	"context"
	"regexp"
	"runtime/pprof"
	"strings"

	"github.com/drm-cluster/drm/cluster"
)

// label is the profiler label whose value is KIND/ID.
const label = "drm.resource"

// LabelRun labels the calling goroutine, and so all that it starts, as belonging to a resource. It returns ctx with the
// label, which pprof.Do then keeps.
func LabelRun(ctx context.Context, key cluster.Key) context.Context {
	ctx = pprof.WithLabels(ctx, pprof.Labels(label, key.String()))
	pprof.SetGoroutineLabels(ctx)
	return ctx
}

// Cause is a crash that one resource has caused.
type Cause struct {
	Key  cluster.Key
	What string // such as the first line of the panic
}

// maxWhatBytes limits Cause.What. The whole report is in the worker's standard error.
const maxWhatBytes = 200

var (
	// goroutineHeader matches the first line of a goroutine's stack. The runtime indents the lines of a panic's value.
	goroutineHeader = regexp.MustCompile(`(?m)^goroutine \d+ .*\n`)
	// labelValue matches the label in a header. The runtime quotes only some values.
	labelValue = regexp.MustCompile(`(?:\{|, )` + regexp.QuoteMeta(label) + `: "?([^/"]+)/([^",}]+)`)
	// The report of a fatal error lacks its message, so these two match the function that has raised it.
	stackOverflow = regexp.MustCompile(`^\s*runtime stack:\nruntime\.throw\(.*\n.*\nruntime\.newstack\(`)
	fatalMisuse   = regexp.MustCompile(`^\S+\.fatal\(`) // such as concurrent map writes
)

// FindCause returns the cause of a crash from the report that the runtime writes to debug.SetCrashOutput. found is
// false unless the report proves that a labelled goroutine was at fault. When memory runs out or a signal arrives, the
// goroutine that happens to run is not.
func FindCause(report string) (c Cause, found bool) {
	at := goroutineHeader.FindStringIndex(report)
	if at == nil {
		return c, false
	}
	before, header, stack := report[:at[0]], report[at[0]:at[1]], report[at[1]:]
	switch {
	case strings.HasPrefix(before, "panic: "):
		line, _, _ := strings.Cut(before, "\n")
		c.What = strings.ToValidUTF8(line[:min(len(line), maxWhatBytes)], "")
	case stackOverflow.MatchString(before):
		c.What = "stack overflow"
	case fatalMisuse.MatchString(stack):
		c.What = "fatal error"
	default:
		return Cause{}, false
	}
	value := labelValue.FindStringSubmatch(header)
	if value == nil || cluster.CheckID(value[1]) != nil || cluster.CheckID(value[2]) != nil {
		return Cause{}, false
	}
	c.Key = cluster.Key{Kind: value[1], ID: value[2]}
	return c, true
}
