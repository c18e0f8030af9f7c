package egress

import (
	"runtime"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/certtest"
)

// Connections with equal settings share one configuration until one of its files changes.
func TestConfigsAreShared(t *testing.T) {
	dir := t.TempDir()
	a := certtest.New(t, dir)
	a.Leaf("client")
	settings := TLS{CAFile: a.Cert("ca"), CertFile: a.Cert("client"), KeyFile: a.Key("client")}
	first, err := settings.Config("feed.example", "http/1.1")
	if err != nil {
		t.Fatal(err)
	}
	if again, err := settings.Config("feed.example", "http/1.1"); err != nil || again != first {
		t.Errorf("the same settings gave another configuration (%v)", err)
	}
	for _, other := range []struct {
		host   string
		protos []string
	}{{"other.example", []string{"http/1.1"}}, {"feed.example", nil}} {
		if got, err := settings.Config(other.host, other.protos...); err != nil || got == first || got.ServerName != other.host {
			t.Errorf("%v gave %+v (%v)", other, got, err)
		}
	}
	certtest.New(t, dir).Leaf("client")
	rotated, err := settings.Config("feed.example", "http/1.1")
	if err != nil {
		t.Fatal(err)
	}
	if rotated == first || rotated.RootCAs.Equal(first.RootCAs) || rotated.Certificates[0].Leaf.Equal(first.Certificates[0].Leaf) {
		t.Error("rotated files do not count")
	}
	runtime.KeepAlive(first)
}
