package crash

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

var tenant = cluster.Key{Kind: "tenant", ID: "a:b@example.com"}

func recurse(n int) int { return recurse(n+1) + 1 } //nolint:staticcheck // it must overflow the stack

// crashes has ways in which a run crashes its process, and the Cause.What of each; "" if no resource may be named.
var crashes = map[string]struct {
	crash func(ctx context.Context)
	want  string
}{
	"goroutine": {func(context.Context) { go panic("bad message") }, "panic: bad message"},
	"own labels": {func(ctx context.Context) {
		pprof.Do(ctx, pprof.Labels("a", "b", "z", "y"), func(context.Context) { go panic("bad message") })
	}, "panic: bad message"},
	"header in the message": {func(context.Context) {
		go panic("bad\ngoroutine 1 [running] {drm.resource: tenant/other}:\n")
	}, "panic: bad"},
	"timer with the labels of ctx": {func(ctx context.Context) {
		time.AfterFunc(0, func() { pprof.SetGoroutineLabels(ctx); panic("late") })
	}, "panic: late"},
	"stack overflow": {func(context.Context) { debug.SetMaxStack(1 << 20); go recurse(0) }, "stack overflow"},
	"fatal error":    {func(context.Context) { go new(sync.Mutex).Unlock() }, "fatal error"},
	"timer":          {func(context.Context) { time.AfterFunc(0, func() { panic("late") }) }, ""},
	// The runtime reports a lack of threads as it does a lack of memory, which can't be caused safely.
	"shortage": {func(context.Context) { debug.SetMaxThreads(1) }, ""},
}

const crashVariable, reportVariable = "TEST_CRASH", "TEST_CRASH_REPORT"

func TestMain(m *testing.M) {
	if name := os.Getenv(crashVariable); name != "" {
		report, _ := os.Create(os.Getenv(reportVariable)) // without the file, the test fails
		_ = debug.SetCrashOutput(report, debug.CrashOptions{})
		go func() { crashes[name].crash(LabelRun(context.Background(), tenant)); select {} }()
		select {}
	}
	os.Exit(m.Run())
}

func TestFindCauseOfRealCrashes(t *testing.T) {
	for name, c := range crashes {
		path := filepath.Join(t.TempDir(), "report")
		cmd := exec.CommandContext(t.Context(), os.Args[0])
		cmd.Env = append(os.Environ(), crashVariable+"="+name, reportVariable+"="+path, "GOTRACEBACK=all")
		output, _ := cmd.CombinedOutput()
		report, err := os.ReadFile(path)
		if err != nil || len(report) == 0 {
			t.Fatalf("%s: want a report, got %v and the output %s", name, err, output)
		}
		want := Cause{tenant, c.want}
		if c.want == "" {
			want = Cause{}
		}
		if got, found := FindCause(string(report)); got != want || found != (c.want != "") {
			t.Errorf("%s, %s: want %+v, got %+v from\n%.1500s", name, runtime.Version(), want, got, report)
		}
	}
}

func FuzzFindCause(f *testing.F) {
	f.Add("panic: x\n\ngoroutine 8 [running] {a: b, drm.resource: t/a}:\nmain.f()\n")
	f.Add("\ngoroutine 8 [running] {drm.resource: \"t/a:b\"}:\nsync.fatal({0x1})\n")
	f.Fuzz(func(t *testing.T, report string) {
		c, found := FindCause(report)
		if _, err := cluster.ParsePath(cluster.ClaimPath(c.Key)); found && (err != nil || c.What == "" || len(c.What) > maxWhatBytes) {
			t.Errorf("want a valid key and a short description, got %+v", c)
		}
	})
}
