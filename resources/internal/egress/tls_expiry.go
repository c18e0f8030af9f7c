package egress

import (
	"maps"
	"slices"
	"sync"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/specs"
)

// TrackCertificates tracks the certificate files that the specs of a node's running resources name. begin must be
// called before each run, and observe with each event of the node; neither blocks. read returns the expiry of each
// file. It omits a file that it has never been able to read, which the resource reports itself.
func TrackCertificates() (begin func(cluster.Claim), observe func(cluster.Event), read func() []certs.Expiry) {
	t := &certificateTracker{running: map[cluster.Key][]string{}}
	return t.addRun, t.removeRun, t.readExpiries
}

// certificateTracker holds the state of TrackCertificates.
type certificateTracker struct {
	mu      sync.Mutex
	running map[cluster.Key][]string // the paths in each spec that has any

	reading sync.Mutex // guards files, and is held while they are read
	files   map[string]*certs.Reloader[[]certs.Expiry]
}

func (t *certificateTracker) addRun(c cluster.Claim) {
	if paths := specs.FilesInSpec(c.Spec, "ca_file", "cert_file"); len(paths) > 0 {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.running[c.Key] = paths
	}
}

func (t *certificateTracker) removeRun(e cluster.Event) {
	if e.Type == cluster.Stopped {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.running, e.Key)
	}
}

// readExpiries parses only the files that have changed, because thousands of resources may each have their own.
func (t *certificateTracker) readExpiries() (all []certs.Expiry) {
	t.mu.Lock()
	named := slices.Collect(maps.Values(t.running))
	t.mu.Unlock()
	t.reading.Lock()
	defer t.reading.Unlock()
	known := t.files
	t.files = map[string]*certs.Reloader[[]certs.Expiry]{}
	for _, path := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(named...)))) {
		file := known[path]
		if file == nil {
			file, _ = certs.NewReloader(func() ([]certs.Expiry, error) { return readExpiry(path) }, path)
		}
		if file != nil {
			_, _ = file.ReloadIfChanged() // the last expiry stays while the file is being replaced
			t.files[path], all = file, append(all, file.Value()...)
		}
	}
	return all
}

// readExpiry returns the expiry of a file that a spec names, if specs may read it.
func readExpiry(path string) ([]certs.Expiry, error) {
	data, err := specs.ReadFile(path, maxPEMBytes)
	if err != nil {
		return nil, err
	}
	all, err := certs.Parse(path, data)
	return certs.FindExpiry(certs.UseSpec, mask.File(path), all), err
}
