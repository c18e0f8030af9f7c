package command

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestMonitorReportsFloodsAndFailedSaves(t *testing.T) {
	saves, err := openPipe()
	if err != nil {
		t.Fatal(err)
	}
	defer saves.close()
	m := &monitor{process: &process{saves: saves}}
	expect := func(wantState string, wantErr error) {
		t.Helper()
		if state, err := m.checkProcess(); state != wantState || !errors.Is(err, wantErr) {
			t.Fatalf("the state is %s with the error %v, want %s with %v", state, err, wantState, wantErr)
		}
	}
	block := make([]byte, 4096)
	for !saves.isFull() {
		_, _ = saves.writer.Write(block)
	}
	for range floodChecks - 1 { // one large cursor
		expect("running", nil)
	}
	expect("throttled", errFlood)

	full := errors.New("etcd is full")
	m.recordSave(full)
	expect("running", full)
	m.recordSave(nil)
	expect("throttled", errFlood)

	_, _ = saves.Read(make([]byte, 1<<20))
	expect("running", nil)
}

// A command that exits with 0 is done only if drm is not told to stop within the next 250 ms.
func TestExitShortlyBeforeShutdownIsNotDone(t *testing.T) {
	for delay, want := range map[time.Duration]error{249 * time.Millisecond: context.Canceled, 251 * time.Millisecond: nil} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			leaving := make(chan struct{})
			time.AfterFunc(delay, func() { close(leaving) })
			time.AfterFunc(time.Second, cancel)
			if err := (&Work{Leaving: leaving}).classifyExit(ctx, 0, ""); !errors.Is(err, want) {
				t.Errorf("the node leaves %v after the exit: got %v, want %v", delay, err, want)
			}
		})
	}
}
