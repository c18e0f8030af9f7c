package specfile

import (
	"bytes"
	"io/fs"
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestEveryFileIsReadOrNamed(t *testing.T) {
	file := func(s string) *fstest.MapFile { return &fstest.MapFile{Data: []byte(s)} }
	link := func(to string) *fstest.MapFile { return &fstest.MapFile{Data: []byte(to), Mode: fs.ModeSymlink} }
	spec := file(`{"url":"wss://a.example/"}`)
	t.Chdir(t.TempDir())
	if err := os.CopyFS(".", fstest.MapFS{
		"map/..1/websocket/a.JSON": spec, "map/..data": link("..1"), "map/websocket": link("..data/websocket"),
		"new/..2/b.json": spec, "new/..data": link("..2"),
		"gone": link("nowhere"), "loop": link("."), "kustomization.yaml": file("resources: []"),
		"schema.json":               file(`{"$schema":"https://json-schema.org/draft/2020-12/schema"}`),
		"all.yaml":                  file("---\nkind: websocket\nid: c\nspec:\n  url: wss://a.example/ä\n  pings: 1\n"),
		"websocket/redis-feed.json": spec, "websockets/d.json": spec,
	}); err != nil {
		t.Fatal(err)
	}
	want := []string{
		"all.yaml:6:3: pings is not", "gone: stat", "kustomization.yaml: skipped", "loop: skipped", "map/websocket/a.JSON: ok",
		"new: the volume was being updated", "schema.json: skipped", "websocket/redis-feed.json: ok", "websockets/d.json: unknown kind",
		"websocket/redis-feed.json: ok",
	}
	got := (&Reader{Offline: true}).Read([]string{".", "websocket/redis-feed.json"})
	for i := range want {
		if len(got) != len(want) || !strings.HasPrefix(got[i].String(), want[i]) {
			t.Fatalf("want %q in\n%v", want[i], got)
		}
	}
}

func TestLongInputIsNeverCut(t *testing.T) {
	for size, fits := range map[int]bool{5 << 20: true, maxFileBytes + 1: false} {
		if got, err := Read("-", bytes.NewReader(make([]byte, size))); (err == nil) != fits || fits && len(got) != size {
			t.Errorf("%d bytes: read %d, error %v", size, len(got), err)
		}
	}
}

func FuzzReader(f *testing.F) {
	f.Add("kind: websocket\nid: a\nspec: &x\n  url: !!str b\n---\n[*x, ! c]")
	f.Add(`{"kind":"redis","id":"a","spec":{"url":1}} {"a":`)
	f.Fuzz(func(t *testing.T, content string) {
		if len((&Reader{Stdin: strings.NewReader(content)}).Read([]string{"-"})) == 0 {
			t.Error("the input is neither read nor named")
		}
	})
}
