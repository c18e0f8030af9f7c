package egress

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/testing/certtest"
)

func TestCertificatesOfRunningResourcesAreTracked(t *testing.T) {
	inYear := func(year int) time.Time { return time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC) }
	ca := certtest.NewUntil(t, t.TempDir(), inYear(2100))
	ca.LeafUntil("client", inYear(2090))
	ca.LeafUntil("own", inYear(2080))
	specs.ProtectFiles(ca.Cert("own"))
	begin, observe, read := TrackCertificates()
	want := func(when string, years ...int) {
		t.Helper()
		var got []int
		for _, e := range read() {
			got = append(got, e.At.Year())
		}
		if !slices.Equal(got, years) {
			t.Errorf("%s: the certificates expire in %v, want %v", when, got, years)
		}
	}
	a, b := cluster.Key{Kind: "websocket", ID: "a"}, cluster.Key{Kind: "websocket", ID: "b"}
	begin(cluster.Claim{Key: a, Spec: fmt.Appendf(nil, `{"tls":{"ca_file":%q},"sink":{"tls":{"cert_file":%q}}}`, ca.Cert("ca"), ca.Cert("client"))})
	begin(cluster.Claim{Key: b, Spec: fmt.Appendf(nil, `{"tls":{"ca_file":%q,"cert_file":%q}}`, ca.Cert("ca"), ca.Cert("own"))})
	want("at the start, without the file that specs may not read", 2100, 2090)
	ca.LeafUntil("client", inYear(2095))
	if err := os.Chtimes(ca.Cert("client"), time.Time{}, time.Unix(1, 0)); err != nil { // the file system's clock is coarse
		t.Fatal(err)
	}
	want("after a renewal", 2100, 2095)
	observe(cluster.Event{Type: cluster.Stopped, Key: a})
	want("after a stop", 2100)
}
