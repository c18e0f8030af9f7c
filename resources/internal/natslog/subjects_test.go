package natslog

import "testing"

func TestIncludesSubject(t *testing.T) {
	for filter, want := range map[string]bool{
		"a.b.c": true, "a.*.c": true, "a.>": true, ">": true, "a.b.>": true,
		"a.b": false, "a.*": false, "a.b.c.>": false, "a.b.c.*": false, "a.b*.c": false, "b.>": false,
	} {
		if got := includesSubject([]string{"other", filter}, "a.b.c"); got != want {
			t.Errorf("%s: want %v for a.b.c, got %v", filter, want, got)
		}
	}
}
