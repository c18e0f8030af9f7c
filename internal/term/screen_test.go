package term

import (
	"bytes"
	"testing"
)

// What a server sends to the resources of drm dev is shown, and does nothing to the terminal.
func TestScreenShowsControlCharacters(t *testing.T) {
	var shown bytes.Buffer
	NewScreen(&shown).Print("a\n%s", "\x1b[2J\u009b1m")
	if want := "a\n" + `\u001b[2J\u009b1m` + "\n"; shown.String() != want {
		t.Errorf("%q instead of %q", shown.String(), want)
	}
}
