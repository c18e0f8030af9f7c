package lease

import "testing"

func TestElectionsAreNoticed(t *testing.T) {
	var e elections
	for _, step := range []struct {
		what           string
		grant, renewal uint64 // raft terms; 0: no grant
		noticed        bool
	}{
		{"the first leader", 5, 5, false},
		{"an election", 0, 6, true},
		{"a member that lags", 0, 5, false},
		{"the same leader", 6, 6, false},
		{"a restore", 2, 2, true},
		{"an election after the restore", 0, 3, true},
	} {
		e.noticed = 0
		if step.grant != 0 {
			e.observeGrant(step.grant)
		}
		if noticed := e.observeRenewal(step.renewal) != 0; noticed != step.noticed {
			t.Errorf("%s: noticed is %v", step.what, noticed)
		}
	}
}
