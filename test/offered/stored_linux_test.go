package offered

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/test/etcdtest"
	"github.com/drm-cluster/drm/test/fleet"
)

// What an etcd held when all nodes of a release were killed opens whole: nothing is lost, repeated or misread.
func TestStoredOpensWhole(t *testing.T) {
	t.Parallel()
	releases, err := filepath.Glob("*/stored.tar.gz")
	if err != nil || len(releases) == 0 {
		t.Fatalf("no release is here: %v", err)
	}
	for _, archive := range releases {
		t.Run(filepath.Dir(archive), func(t *testing.T) { opens(t, archive) })
	}
}

func opens(t *testing.T, archive string) {
	o := surround(t)
	dir := t.TempDir()
	unpack(t, archive, dir)
	etcd := &etcdtest.Server{Dir: filepath.Join(dir, "etcd")}
	etcd.Start(t)
	t.Cleanup(etcd.Stop)
	f, err := fleet.New(fleet.Config{
		Program: program, Dir: t.TempDir(), Client: etcdtest.Client(t, etcd.Endpoints()), Prefix: "/drm/", Flags: []string{fleet.Patient},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)
	for _, id := range []string{"n0", "n1"} { // the names of those that were killed
		if _, err := f.Launch(id); err != nil {
			t.Fatal(err)
		}
	}
	ask := func(args ...string) string {
		_, said := drm(t, append(args, "--endpoints", etcd.Endpoints()[0])...)
		return said
	}
	// The second of each kind comes after all that the first could have brought with it.
	for _, id := range []string{"o-new", "o-last"} {
		if err := f.Put(t.Context(), "topics/orders/"+id, `{"type":"order.paid","data":{"n":9}}`); err != nil {
			t.Fatal(err)
		}
		o.list(t)
		o.until(t, id+" is not delivered", func() bool {
			return o.took("/hook/ok", id) && o.took("/hook/dead", id) && o.took("/hook/wait", id)
		})
		o.until(t, "what is new at the poll and in the stream does not come", func() bool {
			return len(o.got["/sink/items"]) >= o.news && len(o.got["/sink/ledger"]) >= o.news
		})
	}
	o.until(t, "websockets are not held", func() bool {
		return o.open["/one"] == 1 && o.open["/two"] == 1 && o.open["/plain"] == 1
	})

	for path, want := range map[string][]string{
		"/hook/ok":     {"o-new", "o-last"},
		"/hook/dead":   {"o-new", "o-last"}, // the others were given up, and stay so
		"/hook/wait":   {"o-1", "o-2", "o-3", "o-4", "o-5", "o-new", "o-last"},
		"/sink/items":  {"6", "7"},
		"/sink/ledger": {"4", "5"},
	} {
		got := o.all(path)
		if path == "/hook/dead" { // it refuses them, so they come again
			got = slices.Compact(slices.Sorted(slices.Values(got)))
		}
		if !same(got, want) {
			t.Errorf("%s got %v, want %v", path, got, want)
		}
	}
	if said := ask("deliveries", "webhook/dead"); strings.Count(said, "o-") < 7 {
		t.Errorf("events that were given up are not shown:\n%s", said)
	}
	if said := ask("get", "websocket/plain"); !strings.Contains(said, "pings is not a known field") {
		t.Errorf("the invalid spec beside the last good one is not shown:\n%s", said)
	}
	if said := ask("nodes"); !strings.Contains(said, "kept back") {
		t.Errorf("the cordon of n9 is not shown:\n%s", said)
	}
	if o.twice != "" {
		t.Errorf("%s was held twice", o.twice)
	}
}

func same(a, b []string) bool {
	a, b = slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b))
	return slices.Equal(a, b)
}

// unpack writes the files of an archive below a folder.
func unpack(t *testing.T, archive, dir string) {
	t.Helper()
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	file, err := os.Open(archive)
	must(err)
	defer file.Close()
	plain, err := gzip.NewReader(file)
	must(err)
	for files := tar.NewReader(plain); ; {
		head, err := files.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		must(err)
		path := filepath.Join(dir, filepath.FromSlash(head.Name))
		if head.FileInfo().IsDir() {
			must(os.MkdirAll(path, 0o700))
			continue
		}
		to, err := os.Create(path)
		must(err)
		_, err = io.Copy(to, files)
		must(errors.Join(err, to.Close()))
	}
}
