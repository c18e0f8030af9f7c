package pipeline

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// openFileFeed opens a feed whose source can wait, and whose sink is a file with the given fields.
func openFileFeed(t testing.TB, env *kindenv.Env, fields string, replays bool) *Feed {
	config := Config{Replays: replays}
	if err := specs.Decode([]byte(`{"type": "file", `+fields+`}`), &config.Sink); err != nil {
		t.Fatal(err)
	}
	c := cluster.Claim{Key: cluster.Key{Kind: "test", ID: "a"}, Held: t.Context(), Report: func(cluster.Condition) {}}
	f := Open(t.Context(), env, c, config)
	t.Cleanup(func() {
		f.CloseBuffer(nil)
		_ = f.Close(nil)
	})
	return f
}

// countUnsynced returns the number of a file's pages that are not yet on the disk.
func countUnsynced(t *testing.T, path string) uint64 {
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	var pages unix.Cachestat_t
	if err := unix.Cachestat(uint(file.Fd()), &unix.CachestatRange{}, &pages, 0); err != nil {
		t.Skipf("the kernel doesn't show unsynced pages: %v", err)
	}
	return pages.Dirty + pages.Writeback
}

// Lines are on the disk when they are settled, also in a file that a feed without a position has opened.
func TestFileIsSyncedBeforeAPositionPasses(t *testing.T) {
	dir := t.TempDir()
	env := newEnv(metrics.Meter{}, sink.Output{Dir: dir})
	deliver := func(f *Feed) (unsynced uint64) {
		if err := f.Push(&sink.Item{Data: []byte("1")}); err != nil || f.Flush() != nil || !f.IsSettled(f.Position()) {
			t.Fatalf("the message was not delivered (%v)", err)
		}
		return countUnsynced(t, filepath.Join(dir, "sub", "a"))
	}
	const path = `"path": "sub/a"`
	without := openFileFeed(t, env, path, false)
	if deliver(without) == 0 {
		t.Skip("the file system shows no unsynced pages")
	}
	for name, f := range map[string]*Feed{
		"a position": openFileFeed(t, env, path, true), "sync": openFileFeed(t, env, path+`, "sync": true`, false),
	} {
		if n := deliver(f); n != 0 {
			t.Errorf("with %s, %d pages are not synced; want 0", name, n)
		}
	}
}
