package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestPutPauseRemove(t *testing.T) {
	d := newTestCLI(t)
	const a, spec = "resources/websocket/a", "{\n  \"url\": \"wss://a.example/\"\n}"
	d.expectRun("", exitOK, "websocket/a is put\n", "put", "websocket/a", spec)
	d.expectValue(a, spec)
	d.expectRun("", exitError, "websocket/a:1:2: urll is not a known field; did you mean \"url\"?", "put", "websocket/a", `{"urll":"wss://b.example/"}`)
	d.expectRun("", exitError, "it is empty", "put", "websocket/a")
	d.expectRun("", exitUsage, "expected KIND/ID", "put", "websocket")
	d.expectValue(a, spec)
	d.expectRun("symbol: BTC\nlimit: 12345678901234567890123\n", exitOK, "", "put", "ticker/btc")
	d.expectValue("resources/ticker/btc", `{"symbol":"BTC","limit":12345678901234567890123}`)
	d.expectRun("", exitError, "weight is 0", "put", "ticker/btc", `{"weight":0}`)

	d.expectRun("", exitError, "websocket/a is paused\ndrm: no resource websocket/b", "pause", "websocket/b", "websocket/a")
	d.expectValue(a, "{\"paused\":true,\n  \"url\": \"wss://a.example/\"\n}")
	d.expectRun("", exitOK, "websocket/a was already paused", "pause", "websocket/a")
	d.expectRun("", exitOK, "websocket/a is resumed", "resume", "websocket/a")
	d.expectValue(a, spec)

	d.expectRun("", exitError, "websocket/a is removed\ndrm: no resource ticker/eth", "remove", "ticker/eth", "/drm/resources/websocket/a")
	d.expectValue(a, "")
	d.expectRun("", exitOK, "ticker/btc is removed", "delete", "ticker/btc")
}

func TestPutWarnsOfAKindThatNoNodeRuns(t *testing.T) {
	t.Parallel()
	d := newTestCLI(t)
	d.put("nodes/a", `{"kinds":["ticker"],"weight":100,"planners":[2],"term":7}`)
	for name, want := range map[string]string{
		"ticker/a": "",
		"tickr/a":  "drm: tickr/a will not run until a node runs the kind tickr; did you mean ticker?\n",
	} {
		if code, stdout, stderr := callDRM(d.env, "put", name, "{}"); code != exitOK || stdout != name+" is put\n" || stderr != want {
			t.Errorf("drm put %s: code %d, output %q and %q; want the warning %q", name, code, stdout, stderr, want)
		}
	}
}

func TestPutFromAFile(t *testing.T) {
	t.Parallel()
	d, file := newTestCLI(t), t.TempDir()+"/spec.yaml"
	if err := os.WriteFile(file, []byte("symbol: BTC\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	d.env = append(d.env, "DRM_FILE="+file) // meant for drm apply
	for want, flags := range map[string][]string{"BTC": {"-f", file}, "ETH": {"-f", "-"}, "SOL": nil} {
		input := map[string]string{"ETH": "symbol: ETH", "SOL": "symbol: SOL"}[want]
		d.expectRun(input, exitOK, "is put", append([]string{"put", "ticker/a"}, flags...)...)
		d.expectValue("resources/ticker/a", `{"symbol":"`+want+`"}`)
	}
	d.expectRun("", exitError, file+":1:1: symbol is not a known field", "put", "websocket/a", "-f", file)
	d.expectRun("", exitError, "no such file", "put", "ticker/a", "-f", file+"x")
	d.expectRun("", exitUsage, "not both", "put", "ticker/a", "{}", "-f", file)
	d.expectRun("", exitUsage, "drm apply -f", "put", "-f", file)
	d.expectRun("", exitOK, "ticker/a", "get", "ticker/a", "--state", "pending")
	d.expectRun("", exitOK, "[]", "get", "ticker/a", "--state", "invalid", "-o", "json")
}

// Missing names share one reading of the cluster, and one bound on the search for similar names. Not parallel: it
// counts allocations.
func TestMissingNamesShareOneSearch(t *testing.T) {
	d := newTestCLI(t)
	var missing []string
	for i := range 50 {
		var ops []clientv3.Op
		for j := range 100 {
			ops = append(ops, clientv3.OpPut(fmt.Sprintf("/drm/resources/ticker/t-%d-%d", i, j), "{}"))
		}
		if _, err := d.etcd.Txn(t.Context()).Then(ops...).Commit(); err != nil {
			t.Fatal(err)
		}
		missing = append(missing, fmt.Sprintf("ticker/x-%d-0", i))
	}
	for _, command := range []string{"remove", "pause", "restart"} {
		countAllocations := func(n int) float64 {
			return testing.AllocsPerRun(1, func() {
				out := d.expectRun("", exitError, fmt.Sprintf("did you mean ticker/t-%d-0?", min(n, 2)-1), append([]string{command}, missing[:n]...)...)
				if got := strings.Count(out, "no resource"); got != n {
					t.Errorf("%s reported %d missing names; want %d", command, got, n)
				}
			})
		}
		if one, many := countAllocations(1), countAllocations(len(missing)); many > 4*one {
			t.Errorf("%s of %d missing names took %.0f allocations; want at most 4 times the %.0f of one", command, len(missing), many, one)
		}
	}
	if out := d.expectRun("", exitError, "no resource ticker/t-0-0", "remove", missing[0], "ticker/t-0-0", "ticker/t-0-0"); strings.Count(out, "mean ticker/t-0-0") != 1 {
		t.Errorf("a name that the command had removed was suggested for itself:\n%s", out)
	}
}
