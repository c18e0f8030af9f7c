//go:build e2e

package manual

import "github.com/gorilla/websocket"

var websocketScenarios = scenarios{
	"Subscribe to a feed": func(s *stage) {
		s.put("websocket")
		c := s.expectSocket("/ws")
		c.expectMessage(`{"op":"subscribe","channel":"trades"}`)
		c.send(`{"type":"subscribed"}`)
		c.send(`{"type":"trade","trade_id":7}`)
		s.expectIDs("7")
		c.hangUp()
		s.expectSocket("/ws").expectMessage(`{"op":"subscribe","channel":"trades"}`)
		s.expectEvents("type", "drm.websocket.gap")
	},
	"Log in with a handshake": func(s *stage) {
		s.put("websocket")
		c := s.expectSocket("/ws")
		c.expectMessage(`{"op":"login","token":"hush"}`)
		c.send(`{"type":"welcome","account":42}`)
		c.expectMessage(`{"op":"subscribe","account":42}`)
		c.send(`{"balance":1}`)
		s.expectData(`{"balance":1}`)
	},
	"Fetch the URL first: `url_from`": func(s *stage) {
		s.put("websocket", `"30m"`, `"100ms"`)
		s.expectRequest("POST /sessions").expectHeader("Authorization", "Bearer hush").respond(`{"key":"k1"}`)
		s.expectSocket("/ws/k1").send("hello")
		s.expectRequest("PUT /sessions/k1").expectHeader("Authorization", "Bearer hush").respond("")
		s.expectData("hello")
	},
	"Fetch a snapshot after each connect": func(s *stage) {
		s.put("websocket")
		for _, gaps := range [][]string{nil, {"drm.websocket.gap"}} {
			c := s.expectSocket("/ws")
			c.expectMessage(`{"op":"subscribe"}`)
			c.send(`{"op":"subscribed"}`)
			c.send(`{"id":1,"on":true}`)
			s.expectRequest("GET /devices").expectHeader("Authorization", "Bearer hush").respond(`{"devices":[{"id":1}]}`)
			s.expectEvents("type", gaps...)
			s.expectData(`{"devices":[{"id":1}]}`, `{"id":1,"on":true}`)
			c.hangUp()
		}
	},
	"Send pings as messages": func(s *stage) {
		s.put("websocket", `"25s"`, `"100ms"`)
		c := s.expectSocket("/ws")
		c.expectMessage(`{"op":"ping"}`)
		c.send(`{"op":"pong"}`)
		c.send(`{"op":"trade"}`)
		s.expectData(`{"op":"trade"}`)
	},
	"Acknowledgements and heartbeats": func(s *stage) {
		s.put("websocket")
		c := s.expectSocket("/ws")
		c.send(`{"type":"ping"}`)
		c.expectMessage(`{"type":"pong"}`)
		c.send(`{"envelope_id":"e1"}`)
		c.expectMessage(`{"envelope_id":"e1"}`)
		s.expectIDs("e1")
	},
	"Reconnect when the server asks: `control`": func(s *stage) {
		s.put("websocket")
		c := s.expectSocket("/ws")
		c.expectMessage(`{"op":"subscribe"}`)
		c.send(`{"type":"unsubscribed"}`)
		c.expectMessage(`{"op":"subscribe"}`)
		c.send(`{"type":"trade"}`)
		s.expectEvents("type", "drm.websocket.gap")
		s.expectData(`{"type":"trade"}`)
		c.send(`{"type":"restarting"}`)
		c.expectClose()
		s.expectSocket("/ws").expectMessage(`{"op":"subscribe"}`)
	},
	"Resume with a cursor in the URL": func(s *stage) {
		s.put("websocket")
		c := s.expectSocket("/subscribe?cursor=")
		c.send(`{"time_us":1795508100000001}`)
		s.expectData(`{"time_us":1795508100000001}`)
		c.hangUp()
		s.expectSocket("/subscribe?cursor=1795508100000001").send(`{"time_us":1795508100000002}`)
		s.expectData(`{"time_us":1795508100000002}`)
	},
}

var websocketRecipeScenarios = scenarios{
	"Binary frames and rate limits: `send_rate`": func(s *stage) {
		s.put("websocket")
		c := s.expectSocket("/ws")
		c.expectMessage(`{"subscribe":"trades"}`)
		c.expectMessage(`{"subscribe":"quotes"}`)
		s.must(c.conn.WriteMessage(websocket.BinaryMessage, []byte(`{"price":7}`)))
		s.expectData(`{"price":7}`)
	},
	"Send a token as a subprotocol": func(s *stage) {
		s.put("websocket")
		c := s.expectSocket("/ws")
		s.expectText("the subprotocols", c.opening.Header.Get("Sec-WebSocket-Protocol"), "bearer, hush")
		c.send("hello")
		s.expectData("hello")
	},
	"Resume with a message": func(s *stage) {
		s.put("websocket", `"40s"`, `"24h"`) // no ping comes between the expected messages
		c := s.expectSocket("/?v=10&encoding=json")
		c.send(`{"op":10}`)
		c.expectMessage(`{"op":2,"d":{"token":"hush","intents":513}}`)
		c.send(`{"t":"READY","s":1,"d":{"session_id":"a","resume_gateway_url":"ws://%s/again"}}`, s.host)
		s.expectData("…READY…")
		c.hangUp()
		c = s.expectSocket("/again/?v=10&encoding=json")
		c.send(`{"op":10}`)
		c.expectMessage(`{"op":6,"d":{"token":"hush","session_id":"a","seq":1}}`)
		c.send(`{"s":2}`)
		s.expectData(`{"s":2}`)
	},
	"Order of `capture`, `reply` and `control`": func(s *stage) {
		s.put("websocket")
		c := s.expectSocket("/book?after=")
		for _, seq := range []int{1, 2, 4} {
			c.send(`{"seq":%d}`, seq)
		}
		c.expectClose()
		s.expectSocket("/book?after=")
		s.expectData(`{"seq":1}`, `{"seq":2}`, `{"seq":4}`, "…control[0]…")
	},
}
