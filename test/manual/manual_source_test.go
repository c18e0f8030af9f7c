//go:build e2e

package manual

var sourceScenarios = scenarios{
	"Create resources from a list of specs": func(s *stage) {
		s.put("source")
		s.expectRequest("GET /sockets").respond(`{"data":[{"id":"a","url":"ws://` + s.host + `/a"}]}`)
		s.expectSocket("/a").send("hello")
		s.expectEvents("source", "drm/websocket/device-a")
	},
	"Lists with pages": func(s *stage) {
		s.put("source")
		s.expectRequest("GET /devices?ordering=id").respond(`{"results":[],"next":"/devices?p=2"}`)
		s.expectRequest("GET /devices?p=2").respond(`{"results":[{"id":7}],"next":null}`)
		s.expectSocket("/devices/7").send("hello")
		s.expectEvents("source", "drm/websocket/7")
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
