package main

import "testing"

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
