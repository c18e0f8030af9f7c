//go:build e2e

package manual

import (
	"encoding/json"
	"net/http"
)

var commonScenarios = scenarios{
	"Writing a spec": func(s *stage) {
		s.put("websocket")
		s.expectSocket("/trades").send(`{"price":1}`)
		s.expectData(`{"price":1}`)
	},
	"Output: sinks and `format: raw`": func(s *stage) {
		s.put("websocket")
		for _, message := range []string{`{"price":1}`, `{"price":2}`} { // with no gap in between
			c := s.expectSocket("/trades")
			c.send("%s", message)
			s.expectRequest("POST /feed").expectBody(message).respond("")
			c.hangUp()
		}
	},
}

var expressionScenarios = scenarios{
	"`filter` and `transform`": func(s *stage) {
		s.put("websocket")
		c := s.expectSocket("/orders")
		c.send(`{"type":"heartbeat"}`)
		c.send(`{"type":"order","id":1,"amount":100}`)
		c.send(`{"type":"order","id":2,"amount":101}`)
		c.send(`{"type":"order","id":3,"amount":101,"customer":{"email":"Ann@shop"}}`)
		s.expectData(`{"order":2,"who":"unknown"}`, `{"order":3,"who":"ann@shop"}`)
	},
	"`items` and `id`": func(s *stage) {
		s.put("websocket")
		c := s.expectSocket("/batches")
		c.send(`{"events":[{"id":1},{"id":2}]}`)
		c.send(`{"type":"heartbeat"}`)
		c.send(`{"events":[{"id":2}]}`)
		s.expectIDs("1", "2", "2")
	},
}

var authenticationScenarios = scenarios{
	"Authentication": func(s *stage) {
		s.put("http_poll")
		s.expectRequest("GET /status").expectHeader("Authorization", "Bearer hush").respond("up")
		s.expectData("up")
	},
	"Secrets": func(s *stage) {
		s.put("http_poll", "/run/secrets/team", s.writeSecret("blue\n"))
		s.expectRequest("GET /status?key=hush").expectHeader("Authorization", "Bearer hush").expectHeader("X-Team", "blue").respond("up")
		s.expectData("up")
	},
	"OAuth 2 client credentials": func(s *stage) {
		s.put("http_poll")
		r := s.expectRequest("POST /token").expectBody("grant_type=client_credentials&scope=read")
		user, password, _ := r.BasicAuth()
		s.expectText("the client", user+":"+password, "app:hush")
		r.respond(`{"access_token":"t1","token_type":"Bearer"}`)
		s.expectRequest("GET /status").expectHeader("Authorization", "Bearer t1").respond("up")
		s.expectData("up")
	},
	"Log in for a token or a cookie": func(s *stage) {
		s.put("http_poll")
		s.expectRequest("POST /login").expectBody(`{"user":"drm","password":"hush"}`).respond(`{"token":"t1"}`)
		s.expectRequest("GET /status").expectHeader("Authorization", "Bearer t1").respond("up")
		s.expectData("up")
	},
	"Refresh token rotation": func(s *stage) {
		s.put("http_poll")
		s.expectRequest("POST /token").expectBody("…&refresh_token=hush").respond(`{"access_token":"t1","refresh_token":"r2"}`)
		s.expectRequest("GET /status").expectHeader("Authorization", "Bearer t1").respond("up")
		s.expectRequest("GET /status").respondStatus(http.StatusUnauthorized)
		s.expectRequest("POST /token").expectBody("…&refresh_token=r2").respond(`{"access_token":"t2"}`)
		s.expectRequest("GET /status").expectHeader("Authorization", "Bearer t2").respond("down")
		s.expectData("up", "down")
	},
}

var gapScenarios = scenarios{
	"Gaps": func(s *stage) {
		s.put("websocket")
		c := s.expectSocket("/trades")
		c.send(`{"trade":1041}`)
		s.expectData(`{"trade":1041}`)
		c.hangUp()
		s.expectSocket("/trades").send(`{"trade":1057}`)
		s.expectData(`{"from":"…","to":"…","reason":"…"}`, `{"trade":1057}`)
	},
	"Notices": func(s *stage) {
		webhook := `{"url": "http://` + s.host + `/notices", "topics": ["ops"], "start": "oldest"}`
		s.must(s.node.Put(s.t.Context(), "webhook", "notices", json.RawMessage(webhook)))
		s.put("websocket", `"notify"`, `"filter": "data.price > 1", "notify"`)
		s.expectSocket("/trades").send("text, on which the filter fails")
		s.expectRequest("POST /notices").expectBody(`…"lost":1…`).respond("")
	},
}

var networkScenarios = scenarios{
	"HTTP proxies, such as squid": func(s *stage) {
		s.put("http_poll", "api.example.com", s.host, "proxy.example.com:3128", s.host)
		r := s.expectRequest("GET …/status")
		s.expectText("the target, which is absolute for a proxy,", r.RequestURI, "http://"+s.host+"/status")
		r.respond("up")
		s.expectData("up")
	},
	"Connection rate limits": func(s *stage) {
		s.put("websocket")
		s.expectSocket("/trades").send(`{"price":1}`)
		s.expectData(`{"price":1}`)
	},
}

var expressionRecipeScenarios = scenarios{
	"Several JSON messages joined by line breaks": func(s *stage) {
		s.put("websocket")
		c := s.expectSocket("/trades")
		c.send("{\"n\":1}\n{\"n\":2}\n")
		c.send(`{"n":3}`)
		s.expectData(`{"n":1}`, `{"n":2}`, `{"n":3}`)
	},
}
