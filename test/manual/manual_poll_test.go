//go:build e2e

package manual

import (
	"net/http"
	"time"
)

var pollScenarios = scenarios{
	"Watch a URL for changes": func(s *stage) {
		s.put("http_poll")
		s.expectRequest("GET /status").respond(`{"up":true,"generated_at":1}`)
		s.expectRequest("GET /status").respond(`{"up":true,"generated_at":2}`)
		s.expectRequest("GET /status").respond(`{"up":false,"generated_at":3}`)
		s.expectData(`{"up":true,"generated_at":1}`, `{"up":false,"generated_at":3}`)
	},
	"Deliver the new items of a list": func(s *stage) {
		s.put("http_poll")
		s.expectRequest("GET /releases").respond(`{"releases":[{"id":2,"draft":false},{"id":1,"draft":false}]}`)
		s.expectRequest("GET /releases").respond(`{"releases":[{"id":4,"draft":false},{"id":3,"draft":true},{"id":2,"draft":false}]}`)
		s.expectIDs("1", "2", "4")
	},
	"RSS, Atom and other XML": func(s *stage) {
		s.put("http_poll")
		s.expectRequest("GET /feed.xml").respond(`<rss><channel><item><guid>a</guid><title>Hello</title>
			<pubDate>Tue, 24 Nov 2026 09:15:00 +0100</pubDate></item><item><guid>b</guid><title>Undated</title></item>
			<item><guid>c</guid><title>Empty</title><pubDate/></item></channel></rss>`)
		s.expectData(`{"title":"Hello","published":"2026-11-24T08:15:00Z"}`, `{"title":"Undated","published":null}`, `{"title":"Empty","published":null}`)
	},
	"Keep a list in sync: added, changed, removed": func(s *stage) {
		s.put("http_poll")
		s.expectRequest("GET /devices").respond(`{"devices":[{"id":1,"last_seen":1},{"id":2,"last_seen":1}]}`)
		s.expectEvents("type", "drm.http_poll.added", "drm.http_poll.added")
		s.expectRequest("GET /devices").respond(`{"devices":[{"id":1,"last_seen":2},{"id":2,"last_seen":2,"on":true}]}`)
		s.expectEvents("subject", "2")
		s.expectRequest("GET /devices").respond(`{"devices":[{"id":2,"last_seen":3,"on":true}]}`)
		s.expectData(`{"id":"1","removed":true}`)
	},
	"CSV files": func(s *stage) {
		s.put("http_poll")
		s.expectRequest("GET /prices.csv").respond("sku,Unit price\n007,1.50\n")
		s.expectRequest("GET /prices.csv").respond("sku,Unit price\n007,1.50\n008,2\n")
		s.expectRequest("GET /prices.csv").respond("sku,Unit price\n007,1.75\n008,2\n")
		s.expectRequest("GET /prices.csv").respond("sku,Unit price\n007,1.50\n008,2\n")
		s.expectData(`{"sku":"007","price":1.5}`, `{"sku":"008","price":2}`, `{"sku":"007","price":1.75}`, `{"sku":"007","price":1.5}`)
	},
	"Next links and the `Link` header": func(s *stage) {
		s.put("http_poll")
		s.expectRequest("GET /orders").respond(`{"results":[{"id":1}],"next":"/orders?p=2"}`)
		s.expectRequest("GET /orders?p=2").respond(`{"results":[{"id":2}],"next":null}`)
		s.expectRequest("GET /orders")
		s.expectIDs("1", "2")
	},
	"Page tokens": func(s *stage) {
		s.put("http_poll")
		s.expectRequest("GET /orders?limit=100").respond(`{"orders":[{"id":1}],"next_page_token":"a="}`)
		s.expectRequest("GET /orders?limit=100&page_token=a%3D").respond(`{"orders":[{"id":2}]}`)
		s.expectRequest("GET /orders?limit=100")
		s.expectIDs("1", "2")
	},
	"Page numbers": func(s *stage) {
		s.put("http_poll")
		s.expectRequest("GET /orders?page=1").respond(`[{"id":1}]`)
		s.expectRequest("GET /orders?page=2").respond(`[{"id":2}]`)
		s.expectRequest("GET /orders?page=3").respond(`[]`)
		s.expectRequest("GET /orders?page=1")
		s.expectIDs("1", "2")
	},
	"Since the last id: `cursor.param`": func(s *stage) {
		s.put("http_poll")
		s.expectRequest("GET /events").respond(`{"list":[{"id":1},{"id":2}]}`)
		s.expectRequest("GET /events?since_id=2").respond(`{"list":[]}`)
		s.expectRequest("GET /events?since_id=2").respond(`{"list":[{"id":3}]}`)
		s.expectIDs("1", "2", "3")
	},
	"Server-sent events (SSE) and endless JSON Lines": func(s *stage) {
		s.put("http_poll")
		s.expectRequest("GET /changes").
			respond("retry: 100\n\nid: 1\nevent: log\ndata: {}\n\nid: 2\nevent: edit\ndata: {\"page\":1}\n\n", "Content-Type", "text/event-stream")
		s.expectData(`{"page":1}`)
		s.expectRequest("GET /changes").expectHeader("Last-Event-ID", "2")
	},
}

var pollRecipeScenarios = scenarios{
	"Changes of some fields": func(s *stage) {
		s.put("http_poll")
		for _, row := range []string{"007,1.50,9", "007,1.50,8", "007,1.75,7"} {
			s.expectRequest("GET /prices.csv").respond("sku,Unit price,stock\n" + row + "\n")
		}
		s.expectData(`{"sku":"007","price":"1.50"}`, `{"sku":"007","price":"1.75"}`)
	},
	"Offset and limit": func(s *stage) {
		s.put("http_poll")
		s.expectRequest("GET /orders?limit=100&offset=0").respond(`{"orders":[{"id":1}],"total":200}`)
		s.expectRequest("GET /orders?limit=100&offset=100").respond(`{"orders":[{"id":101}],"total":200}`)
		s.expectRequest("GET /orders?limit=100&offset=0")
		s.expectIDs("1", "101")
	},
	"GraphQL and other POST requests": func(s *stage) {
		s.put("http_poll")
		expectPage := func(after string) *request {
			return s.expectRequest("POST /graphql").expectBody(`{"query":"query($after…","variables":{"after":` + after + `}}`)
		}
		expectPage("null").respond(`{"errors":[{"message":"busy"}],"data":{"orders":{"nodes":[{"id":0}]}}}`)
		expectPage("null").respond(`{"data":{"orders":{"nodes":[{"id":1}],"pageInfo":{"hasNextPage":true,"endCursor":"a"}}}}`)
		expectPage(`"a"`).respond(`{"data":{"orders":{"nodes":[{"id":2}],"pageInfo":{"hasNextPage":false,"endCursor":"b"}}}}`)
		expectPage("null")
		s.expectIDs("1", "2")
	},
	"`${cursor}` in a query, path, header or body": func(s *stage) {
		s.put("http_poll")
		s.expectRequest("GET /tickets?filter=updated+ge+2026-01-01T00%3A00%3A00Z&sort=updated").
			respond(`{"value":[{"id":1,"updated":"2026-02-01"}],"@odata.nextLink":"/more"}`)
		s.expectRequest("GET /tickets?filter=updated+ge+2026-02-01&sort=updated").
			respond(`{"value":[{"id":1,"updated":"2026-02-01"},{"id":2,"updated":"2026-03-01"}]}`)
		s.expectRequest("GET /tickets?filter=updated+ge+2026-03-01&sort=updated").
			respond(`{"value":[{"id":2,"updated":"2026-03-01"},{"id":2,"updated":"2026-03-01","n":2}]}`)
		s.expectData(`{"id":1,"updated":"2026-02-01"}`, `{"id":2,"updated":"2026-03-01"}`, `{"id":2,"updated":"2026-03-01","n":2}`)
	},
	"A first cursor from another endpoint": func(s *stage) {
		s.put("http_poll")
		s.expectRequest("GET /me/profile").respond(`{"historyId":"7"}`)
		s.expectRequest("GET /me/history?startHistoryId=7").respond(`{"history":[{"id":"8"}],"historyId":"8"}`)
		s.expectRequest("GET /me/history?startHistoryId=8").respondStatus(http.StatusNotFound)
		s.expectRequest("GET /me/profile").respond(`{"historyId":"90"}`)
		s.expectRequest("GET /me/history?startHistoryId=90")
		s.expectEvents("type", "drm.http_poll.item", "drm.http_poll.gap")
	},
	"The last hour or today's date: `${time}`": func(s *stage) {
		began := time.Now().Truncate(time.Second)
		s.put("http_poll")
		r := s.expectRequest("GET /quakes?start=…")
		start, err := time.Parse(time.RFC3339, r.FormValue("start"))
		if sent := start.Add(time.Hour); err != nil || sent.Before(began) || sent.After(time.Now()) {
			s.t.Errorf("start is %s; want an hour before the request", r.FormValue("start"))
		}
		r.respond(`[{"id":1}]`)
		s.expectIDs("1")
	},
	"Time windows": func(s *stage) {
		s.put("http_poll", "time.Unix()", "time.UnixMicro()") // so that any two requests have different times
		first := s.expectRequest("GET /logs?from=1767225600&to=…")
		end := first.FormValue("to")
		first.respond(`{"logs":[{"id":1}],"next":"a"}`)
		s.expectRequest("GET /logs?from=1767225600&to=" + end + "&token=a").respond(`{"logs":[{"id":2}]}`)
		s.expectRequest("GET /logs?from=" + end + "&to=…").respondStatus(http.StatusInternalServerError)
		s.expectRequest("GET /logs?from=" + end + "&to=…").respond(`{"logs":[{"id":3}]}`)
		s.expectIDs("1", "2", "3")
	},
	"Long polling": func(s *stage) {
		const poll = "GET /bothush/getUpdates?timeout=50"
		s.put("http_poll")
		s.expectRequest(poll).respond(`{"result":[{"update_id":7}]}`)
		s.expectRequest(poll + "&offset=8").respond(`{"result":[]}`)
		s.expectRequest(poll + "&offset=8").respondStatus(http.StatusNoContent)
		s.expectRequest(poll + "&offset=8").respond(`{"result":[{"update_id":8}]}`)
		s.expectIDs("7", "8")
	},
}
