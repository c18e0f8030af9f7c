package lease

import (
	"os"
	"testing"
	"time"

	"github.com/drm-cluster/drm/test/certtest"
)

func TestCertificateExpiryFollowsTheFiles(t *testing.T) {
	a := certtest.New(t, t.TempDir())
	endpoints, now := secured(t, a).Endpoints(), time.Now().Truncate(time.Second)
	issue := func(name string, days int) { a.LeafUntil(name, now.AddDate(0, 0, days)) }
	issue("node", 1)
	s := open(t, endpoints, with(a, "node"))
	want := func(when string, days int, err error) {
		t.Helper()
		if got := s.CertificateExpiry(); err != nil || !got.Equal(now.AddDate(0, 0, days)) {
			t.Errorf("%s: expires at %v (%v), want in %d days", when, got, err, days)
		}
	}
	commit(t, s, put("claims/a/1"))
	want("at the start", 1, nil)
	issue("other", 2)
	want("renewed without its key", 1, os.Rename(a.Cert("other"), a.Cert("node")))
	want("renewed in place", 2, os.Rename(a.Key("other"), a.Key("node")))

	issue("other", 4)
	cfg := Config{Endpoints: endpoints}
	with(a, "other")(&cfg)
	want("reloaded from other files", 4, s.Reload(cfg))

	issue("intermediate", 3)
	leaf, _ := os.ReadFile(a.Cert("other"))
	intermediate, _ := os.ReadFile(a.Cert("intermediate"))
	want("with a chain", 3, os.WriteFile(a.Cert("other"), append(leaf, intermediate...), 0o600))
}
