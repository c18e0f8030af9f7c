//go:build e2e

package manual

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/testing/natstest"
)

func (s *stage) publish(topic, id, eventType, data string) {
	s.t.Helper()
	_, err := s.node.Publish(s.t.Context(), events.Event{Topic: topic, ID: id, Type: eventType, Data: []byte(data)})
	s.must(err)
}

// expectDelivery returns the next request, which must deliver the event id.
func (s *stage) expectDelivery(id string) *request {
	s.t.Helper()
	return s.expectRequest("POST /in").expectHeader("webhook-id", id)
}

// quickRetry is an edit that shortens a webhook's first retry.
var quickRetry = []string{`"topics"`, `"retry": {"schedule": ["10ms"]}, "topics"`}

var webhookScenarios = scenarios{
	"Send events to a URL": func(s *stage) {
		s.put("webhook")
		s.publish("orders", "o-1", "order.paid", `{"amount":12}`)
		s.expectDelivery("o-1").expectBody(`{"type":"order.paid","timestamp":"…","data":{"amount":12}}`).respond("")
		s.publish("billing.eu", "b-1", "invoice.sent", `{}`)
		s.expectDelivery("b-1").respond("")
	},
	"Select events and send your own body: `payload: raw`": func(s *stage) {
		s.put("webhook")
		s.publish("orders", "o-1", "order.placed", `{"amount":100}`)
		s.publish("orders", "o-2", "order.paid", `{"amount":99}`)
		s.publish("orders", "o-3", "order.paid", `{"amount":100}`)
		s.expectRequest("POST /messages").expectHeader("Content-Type", "application/json").expectBody(`{"text":"Order o-3 paid: 100"}`).respond("")
	},
	"Put event values into the URL, headers or a form": func(s *stage) {
		s.put("webhook")
		s.publish("customers", "c-1", "changed", `{"id":"a/b","tag":["x","y"]}`)
		s.expectRequest("PUT /contacts/a%2Fb?source=customers").expectHeader("X-Event-Type", "changed").expectBody("id=a%2Fb&tag=x&tag=y").respond("")
	},
	"Signatures": func(s *stage) {
		key := []byte("a key of thirty-two bytes length")
		s.put("webhook", `{"from_env": "SIGNING_KEY"}`, `"whsec_`+base64.StdEncoding.EncodeToString(key)+`"`)
		s.publish("orders", "o-1", "order.paid", `{}`)
		r, mac := s.expectDelivery("o-1"), hmac.New(sha256.New, key)
		fmt.Fprintf(mac, "o-1.%s.%s", r.Header.Get("Webhook-Timestamp"), r.body)
		r.expectHeader("webhook-signature", "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil))).respond("")
	},
	"Ordering": func(s *stage) {
		s.put("webhook", quickRetry...)
		s.publish("orders", "ann-1", "order.placed", `{"customer":"ann"}`)
		first := s.expectDelivery("ann-1")
		s.publish("orders", "ann-2", "order.paid", `{"customer":"ann"}`)
		s.publish("orders", "bob-1", "order.placed", `{"customer":"bob"}`)
		s.expectDelivery("bob-1").respond("")
		first.respondStatus(http.StatusConflict)
		s.expectDelivery("ann-1").respond("")
		s.expectDelivery("ann-2").respond("")
	},
	"Probes: ask the receiver whether an event arrived": func(s *stage) {
		// With strict ordering, o-2 shows that o-1 is settled.
		s.put("webhook", append([]string{`"in_doubt"`, `"ordering": "strict", "in_doubt"`}, quickRetry...)...)
		s.publish("orders", "o-1", "order.paid", `{}`)
		s.publish("orders", "o-2", "order.paid", `{}`)
		s.expectDelivery("o-1").respondStatus(http.StatusGatewayTimeout)
		s.expectRequest("GET /received/o-1").respondStatus(http.StatusServiceUnavailable)
		s.expectRequest("GET /received/o-1").respondStatus(http.StatusNoContent)
		s.expectDelivery("o-2").respondStatus(http.StatusGatewayTimeout)
		s.expectRequest("GET /received/o-2").respondStatus(http.StatusNotFound)
		s.expectDelivery("o-2").respond("")
	},
}

var jetStreamScenarios = scenarios{
	"Events from NATS JetStream": func(s *stage) {
		broker := natstest.Start(s.t, func(o *server.Options) { o.Authorization = secret })
		js := broker.JetStream(s.t, nats.Token(secret))
		natstest.CreateStream(s.t, js, "ORDERS", "orders.>")
		for _, subject := range []string{"orders.asia", "orders.us.east"} {
			_, err := js.Publish(s.t.Context(), subject, []byte(`{"amount":12}`))
			s.must(err)
		}
		s.put("webhook", "nats://nats.example.com", broker.URL)
		s.expectRequest("POST /in").expectBody(`{"type":"orders.us.east","timestamp":"…","data":{"amount":12}}`).respond("")
	},
}
