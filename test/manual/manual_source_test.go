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
	"Create a webhook for each customer": func(s *stage) {
		s.put("source")
		s.publish("accounts.other", "o-1", "paid", "{}")
		s.expectRequest("GET /customers").respond(`{"data":[{"id":"jo+ann","team":"../a"}]}`)
		s.expectRequest("GET /customers") // left open, so that no poll precedes the delivery
		s.publish("accounts.jo_x2Bann", "o-2", "paid", "{}")
		s.expectText("the event", s.expectRequest("POST /in/..%2Fa").Header.Get("Webhook-Id"), "o-2")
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
