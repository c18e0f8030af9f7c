package main

import "testing"

func TestPutPauseRemove(t *testing.T) {
	d := newDesk(t)
	const a, spec = "resources/websocket/a", "{\n  \"url\": \"wss://a.example/\"\n}"
	d.does("", exitOK, "websocket/a is put\n", "put", "websocket/a", spec)
	d.has(a, spec)
	d.does("", exitError, "websocket/a:1:2: urll is not a known field; did you mean \"url\"?", "put", "websocket/a", `{"urll":"wss://b.example/"}`)
	d.does("", exitError, "it is empty", "put", "websocket/a")
	d.does("", exitUsage, "write KIND/ID", "put", "websocket")
	d.has(a, spec)
	d.does("symbol: BTC\nlimit: 12345678901234567890123\n", exitOK, "", "put", "ticker/btc")
	d.has("resources/ticker/btc", `{"symbol":"BTC","limit":12345678901234567890123}`)
	d.does("", exitError, "weight is 0", "put", "ticker/btc", `{"weight":0}`)

	d.does("", exitError, "websocket/a is paused\ndrm: no resource websocket/b", "pause", "websocket/b", "websocket/a")
	d.has(a, "{\"paused\":true,\n  \"url\": \"wss://a.example/\"\n}")
	d.does("", exitOK, "websocket/a was paused already", "pause", "websocket/a")
	d.does("", exitOK, "websocket/a is resumed", "resume", "websocket/a")
	d.has(a, spec)

	d.does("", exitError, "websocket/a is removed\ndrm: no resource ticker/eth", "remove", "ticker/eth", "/drm/resources/websocket/a")
	d.has(a, "")
	d.does("", exitOK, "ticker/btc is removed", "delete", "ticker/btc")
}
