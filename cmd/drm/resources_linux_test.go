package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The editor is reopened with the reason after a validation error, and after a concurrent change.
func TestEdit(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	d := newTestCLI(t)
	const a = "resources/websocket/a"
	d.put(a, `{"url":"wss://a.example/","weight":1}`)
	etcd := d.env
	// by installs an editor that runs the nth script on its nth start, with the file as $1.
	by := func(scripts ...string) {
		dir := writeTree(t, nil)
		lines := "n=$(ls " + dir + "/opened* 2>/dev/null | wc -l)\ntouch " + dir + "/opened$n\ncase $n in\n"
		for i, script := range scripts {
			lines += fmt.Sprintf("%d) %s ;;\n", i, script)
		}
		writeFile(t, filepath.Join(dir, "editor"), lines+"*) exit 3 ;;\nesac\n")
		d.env = append([]string{"VISUAL=sh " + dir + "/editor", "EDITOR=false", "PATH=/usr/bin:/bin"}, etcd...)
	}

	by(`grep -q '^  "weight": 1$' "$1" && sed -i 's/"weight"/"wieght"/' "$1"`,
		`grep -q '^# spec:3:3: wieght is not a known field' "$1" && sed -i 's/"wieght": 1/"weight": 2/' "$1"`)
	d.expectRun("", exitOK, "websocket/a is changed\n", "edit", "websocket/a")
	d.expectValue(a, "{\n  \"url\": \"wss://a.example/\",\n  \"weight\": 2\n}\n")

	by(beDRM+`=1 `+program+` put websocket/a '{"url":"wss://theirs.example/"}' && sed -i 's/"weight": 2/"weight": 3/' "$1"`,
		`grep -q '^# + url: "wss://theirs.example/"' "$1"`)
	d.expectRun("", exitOK, "websocket/a is changed\n", "edit", "websocket/a")
	const last = "{\n  \"url\": \"wss://a.example/\",\n  \"weight\": 3\n}\n"
	d.expectValue(a, last)

	by(`true`)
	d.expectRun("", exitOK, "websocket/a is unchanged\n", "edit", "websocket/a")
	by(`echo '{' > "$1"`, `true`)
	output := d.expectRun("", exitError, "Your changes are saved in ", "edit", "websocket/a")
	if !strings.Contains(output, "is not JSON") {
		t.Errorf("it does not say why:\n%s", output)
	}
	by(`exit 4`)
	d.expectRun("", exitError, "$EDITOR): exit status 4", "edit", "websocket/a")
	d.expectRun("", exitError, "no resource websocket/b", "edit", "websocket/b")
	d.expectValue(a, last)
}
