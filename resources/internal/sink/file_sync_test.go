package sink

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/wait"
)

// While a sync waits for the disk, its batch is not accepted, and feeds without a position write and rotate the file.
func TestSlowSyncDelaysOnlyItsBatch(t *testing.T) {
	dir := t.TempDir()
	set, fields := NewSet(Options{Dir: dir}), `"path": "a", "rotate": {"size": "1KiB"}`
	synced, other := openFile(t, set, fields+`, "sync": true`), openFile(t, set, fields)
	for range cap(syncSlots) {
		syncSlots <- struct{}{}
	}
	accepted := make(chan error, 1)
	go func() { accepted <- synced.target.send(context.WithoutCancel(t.Context()), sampleMessages(1)) }()
	wait.UntilState(t, "the line is written", func() (bool, string) { return synced.target.(*fileTarget).writtenAt.Load() != nil, "" })
	send(t, other, sampleMessages(50))
	if len(accepted) > 0 {
		t.Error("the batch was accepted before its sync")
	}
	for range cap(syncSlots) {
		<-syncSlots
	}
	if err := <-accepted; err != nil {
		t.Errorf("the sync of the rotated file failed: %v", err)
	}
}

// After a failed sync, the kernel may have discarded any unsynced line. So later syncs of that file fail too.
func TestFailedSyncIsRemembered(t *testing.T) {
	l := &logFile{dir: t.TempDir(), path: "a"}
	defer l.close()
	reader, writer, err := os.Pipe() // which can't be synced
	if err != nil || l.open() != nil {
		t.Fatal("no file", err)
	}
	defer reader.Close()
	defer writer.Close()
	failed, file := l.current, l.current.File
	failed.File = writer
	first := failed.requestSync().await(t.Context())
	failed.File = file
	if second := failed.requestSync().await(t.Context()); first == nil || !errors.Is(second, first) {
		t.Errorf("the syncs returned %v and %v, want the same error", first, second)
	}
	if _, err := l.Write([]byte("x\n")); err != nil || l.current.requestSync().await(t.Context()) != nil {
		t.Errorf("the file was not opened again (%v)", err)
	}
}

func TestFileSinkDeletesNothingByDefault(t *testing.T) {
	dir := t.TempDir()
	s := openFile(t, NewSet(Options{Dir: dir}), `"path": "a", "rotate": {"size": "1B"}`)
	for range 20 {
		send(t, s, sampleMessages(1))
	}
	if files, _ := filepath.Glob(filepath.Join(dir, "a*")); len(files) != 20 {
		t.Errorf("%d files are left, want 20", len(files))
	}
}
