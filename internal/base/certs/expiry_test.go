package certs

import (
	"crypto/x509"
	"slices"
	"testing"
	"time"
)

func TestFindExpiry(t *testing.T) {
	issue := func(subject, key string, year int) *x509.Certificate {
		return &x509.Certificate{RawSubject: []byte(subject), RawSubjectPublicKeyInfo: []byte(key), NotAfter: time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)}
	}
	old := issue("ca", "key", 2030)
	for name, c := range map[string]struct {
		all  []*x509.Certificate
		year int // 0 for no expiry
	}{
		"nothing":               {nil, 0},
		"a chain":               {[]*x509.Certificate{issue("leaf", "other", 2031), old}, 2030},
		"a CA that is extended": {[]*x509.Certificate{old, issue("ca", "key", 2040)}, 2040},
		"a CA with a new key":   {[]*x509.Certificate{old, issue("ca", "other", 2040)}, 2030},
		"a CA twice":            {[]*x509.Certificate{old, old}, 2030},
		"a public bundle":       {slices.Repeat([]*x509.Certificate{old}, 140), 0},
	} {
		year := 0
		for _, e := range FindExpiry(UseEtcdCA, "file", c.all) {
			year = e.At.Year()
		}
		if year != c.year {
			t.Errorf("%s: expires in %d, want %d", name, year, c.year)
		}
	}
}
