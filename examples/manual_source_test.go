//go:build e2e

package examples_test

var sourceScenarios = scenarios{
	"Create resources from a list of specs": func(s *stage) {
		s.put("source")
		s.expectRequest("GET /sockets").respond(`{"data":[{"id":"a","url":"ws://` + s.host + `/a"}]}`)
		s.expectSocket("/a").send("hello")
		s.expectEvents("source", "drm/websocket/device-a")
	},
	"Build specs from an existing API": func(s *stage) {
		s.put("source")
		s.expectRequest("GET /markets").respond(`{"markets":[{"symbol":"ADA","active":false},{"symbol":"BTC","active":true}]}`)
		c := s.expectSocket("/ws")
		c.expectMessage(`{"op":"subscribe","symbol":"BTC"}`)
		c.send("hello")
		s.expectEvents("source", "drm/websocket/market-btc")
	},
}
