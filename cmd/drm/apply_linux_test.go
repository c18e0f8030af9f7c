package main

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestApplyPromptsOnATerminal(t *testing.T) {
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	check(err)
	defer keyboard.Close()
	check(unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0))
	n, err := unix.IoctlGetInt(int(keyboard.Fd()), unix.TIOCGPTN)
	check(err)
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|unix.O_NOCTTY, 0)
	check(err)
	defer terminal.Close()

	d := newTestCLI(t)
	d.expectRun(feedDocuments(feedSpec, "a", "b", "c"), exitOK, "3 added", "apply", "-f", "-")
	dir := writeTree(t, map[string]string{"websocket/a.json": feedSpec})
	for _, c := range []struct{ answer, left string }{{"\n", feedSpec}, {"y\n", ""}} {
		_, err := keyboard.WriteString(c.answer)
		check(err)
		var out bytes.Buffer
		code := run(process{env: d.env, stdin: terminal, stdout: &out, stderr: &out}, []string{"apply", "-f", dir, "--prune"})
		if (code == exitOK) != (c.left == "") || !strings.Contains(out.String(), "Remove these 2 of 3") {
			t.Errorf("answer %q: code %d: %s", c.answer, code, &out)
		}
		d.expectValue("resources/websocket/b", c.left)
	}
}
