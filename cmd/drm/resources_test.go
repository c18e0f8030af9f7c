package main

import (
	"os"
	"testing"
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
