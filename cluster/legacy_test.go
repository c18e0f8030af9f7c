package cluster

import "testing"

// The status of a failed command opens with its last line apart, also as releases up to 0.7 have stored it.
func TestStatusHasItsLastLineApart(t *testing.T) {
	const quick = "the command keeps exiting at once (exit code 0 within 1s); make it wait for work, or do more in each run"
	for stored, want := range map[string][2]string{
		`{"last_error":"exit code 78: bad key: k (again): no"}`:                  {"exit code 78", "bad key: k (again): no"},
		`{"last_error":"ended by signal 11 (segmentation fault): at f(k): bad"}`: {"ended by signal 11 (segmentation fault)", "at f(k): bad"},
		`{"last_error":"` + quick + `: bad key"}`:                                {quick, "bad key"},
		`{"last_error":"exit code 1"}`:                                           {"exit code 1", ""},
		`{"last_error":"dial tcp: refused"}`:                                     {"dial tcp: refused", ""},
		string(encodeStatus(&Status{Error: "exit code 1", LastLine: "bad key"})): {"exit code 1", "bad key"},
	} {
		if s, err := DecodeStatus([]byte(stored)); err != nil || [2]string{s.Error, s.LastLine} != want {
			t.Errorf("%s opens with the error %q and the line %q (%v), want %q", stored, s.Error, s.LastLine, err, want)
		}
	}
}
