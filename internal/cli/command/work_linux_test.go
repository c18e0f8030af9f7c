package command

import (
	"errors"
	"testing"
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
	page := make([]byte, 4096)
	for !saves.isFull() {
		_, _ = saves.writer.Write(page)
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
