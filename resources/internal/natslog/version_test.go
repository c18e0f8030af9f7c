package natslog

import (
	"context"
	"strings"
	"testing"
)

func TestOldServerIsNamed(t *testing.T) {
	for _, test := range []struct {
		version  string
		subjects []string
		tooOld   bool
	}{
		{"2.8.4", nil, true},
		{"2.9.0", nil, false},
		{"2.9.25", []string{"orders.eu"}, true},
		{"2.10.0", []string{"orders.eu"}, false},
		{"3.0.0", nil, false},
		{"", nil, false},
	} {
		err := (&Spec{Subjects: test.subjects}).explainOldServer(context.DeadlineExceeded, test.version)
		if strings.Contains(err.Error(), "upgrade the server") != test.tooOld {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}
