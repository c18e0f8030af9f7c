package timeouts

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func checkDuration(t *testing.T, when string, l *Limit, want time.Duration) {
	t.Helper()
	if got := l.Duration(); got != want {
		t.Errorf("%s, the limit is %v, want %v", when, got, want)
	}
}

func TestStretch(t *testing.T) {
	a, b := newLimit("a", time.Second), newLimit("b", time.Second)
	restore := Stretch(a)
	checkDuration(t, "when stretched", a, stretched)
	checkDuration(t, "when another is stretched", b, time.Second)
	synctest.Test(t, func(t *testing.T) { checkDuration(t, "in virtual time", a, time.Second) })
	resume := Unstretch(a)
	checkDuration(t, "while unstretched", a, time.Second)
	resume()
	checkDuration(t, "after that", a, stretched)
	restore()
	checkDuration(t, "when restored", a, time.Second)
}

// Users can't stretch a limit: the environment counts only in a program that was linked for tests.
func TestEnvironmentNeedsTheLinkerFlag(t *testing.T) {
	name, value, _ := strings.Cut(FormatEnv(newLimit("a", time.Second), newLimit("b", time.Second)), "=")
	t.Setenv(name, value)
	checkDuration(t, "as shipped", newLimit("b", time.Second), time.Second)
	linkedForTests = "true"
	defer func() { linkedForTests = "" }()
	checkDuration(t, "when linked for tests", newLimit("b", time.Second), stretched)
	checkDuration(t, "when not named", newLimit("c", time.Second), time.Second)
}
