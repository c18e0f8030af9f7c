package cluster_test

import (
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// A path is either rejected or equals the path built from its parsed parts.
func FuzzKey(f *testing.F) {
	f.Fuzz(func(t *testing.T, path string) {
		place, err := cluster.ParsePath(path)
		if err != nil {
			return
		}
		again := map[string]string{
			"nodes": cluster.NodePath(place.Node), "cordons": cluster.CordonPath(place.Node),
			"resources": cluster.ResourcePath(place.Key), "claims": cluster.ClaimPath(place.Key),
		}[place.Family]
		if again != path {
			t.Errorf("%q is read as %+v, which lies at %q", path, place, again)
		}
	})
}

// The shared fields that ReadShared accepts are within their bounds.
func FuzzReadShared(f *testing.F) {
	f.Fuzz(func(t *testing.T, spec []byte) {
		if s, err := cluster.ReadShared(spec); err == nil && (s.Weight < 1 || s.Weight > cluster.MaxWeight) {
			t.Errorf("%q has a weight of %d", spec, s.Weight)
		}
	})
}

// A duration survives encoding and decoding.
func FuzzDuration(f *testing.F) {
	f.Fuzz(func(t *testing.T, text string) {
		var d, again cluster.Duration
		if d.UnmarshalText([]byte(text)) != nil {
			return
		}
		written, err := d.MarshalText()
		if err == nil {
			err = again.UnmarshalText(written)
		}
		if err != nil || again != d {
			t.Errorf("%q is %s, and that %s (%v)", text, time.Duration(d), time.Duration(again), err)
		}
	})
}
