package certs

import (
	"crypto/tls"
	"os"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/certtest"
)

// A rotation replaces the certificate before the key. The old pair stays in use until the new one is complete.
func TestReloaderKeepsTheLastGoodValue(t *testing.T) {
	ca := certtest.New(t, t.TempDir())
	ca.Leaf("old")
	ca.Leaf("new")
	cert, key := ca.Cert("old"), ca.Key("old")
	r, err := NewReloader(func() (tls.Certificate, error) { return LoadPair(cert, key) }, cert, key)
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		name            string
		from, to        string // a file to rename first
		changed, failed bool
		want            string
	}{
		{name: "untouched", want: "old"},
		{name: "new certificate, old key", from: ca.Cert("new"), to: cert, changed: true, failed: true, want: "old"},
		{name: "the same bad files", want: "old"},
		{name: "no key", from: key, to: ca.Key("removed"), changed: true, failed: true, want: "old"},
		{name: "new key", from: ca.Key("new"), to: key, changed: true, want: "new"},
		{name: "untouched again", want: "new"},
	} {
		if step.from != "" {
			if err := os.Rename(step.from, step.to); err != nil {
				t.Fatal(err)
			}
		}
		changed, err := r.ReloadIfChanged()
		if changed != step.changed || (err != nil) != step.failed {
			t.Errorf("%s: changed is %v, error is %v", step.name, changed, err)
		}
		if leaf := r.Value().Leaf; leaf == nil || leaf.Subject.CommonName != step.want {
			t.Errorf("%s: the %s certificate is not in use", step.name, step.want)
		}
	}
}

func TestReloadIsUnconditional(t *testing.T) {
	loads, failure := 0, os.ErrNotExist
	load := func() (int, error) {
		loads++
		return loads, failure
	}
	if _, err := NewReloader(load); err == nil {
		t.Fatal("the first load failed, but NewReloader did not")
	}
	failure = nil
	r, err := NewReloader(load)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Reload(); err != nil || r.Value() != 3 {
		t.Errorf("got %d, %v; want the third load", r.Value(), err)
	}
	failure = os.ErrNotExist
	if err := r.Reload(); err == nil || r.Value() != 3 {
		t.Errorf("got %d, %v; want the third load and an error", r.Value(), err)
	}
}
