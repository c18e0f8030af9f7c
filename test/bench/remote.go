//go:build linux

package main

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"
)

const (
	messageBytes = 256
	// messageMark occurs once in each message, also after the transform, so messages can be counted in any envelope.
	messageMark = "^"
)

// appendMessage appends messageBytes of JSON to b. A message with an even number has the side "buy".
func appendMessage(b []byte, number int, at time.Time) []byte {
	end := len(b) + messageBytes
	b = strconv.AppendInt(append(b, `{"e":"trade","s":"`+messageMark...), at.UnixMicro(), 10)
	b = strconv.AppendInt(append(b, `","t":`...), int64(100_000_000+number), 10)
	b = append(append(b, `,"side":"`...), []string{"buy", "ask"}[number%2]...)
	b = append(b, `","p":43210.55,"q":0.00125,"b":88123456,"a":50123456,"T":1700000000123,"m":true,`+
		`"venue":{"name":"example","region":"eu"},"tags":["spot","usd"],"note":"`...)
	for len(b) < end-2 {
		b = append(b, 'x')
	}
	return append(b, `"}`...)
}

// enlargeMessage adds 1 to 20 kB to a message, 5 kB on average.
func enlargeMessage(message []byte, number int) []byte {
	const line = `,{"sku":"sku-000001","name":"an ordinary product with its name","quantity":1,"price":12.5,"tax":true}`
	kilobytes := []int{1, 1, 2, 2, 3, 5, 8, 20}[number%8]
	return fmt.Appendf(message[:len(message)-1], `,"lines":[%s]}`, strings.Repeat(line, kilobytes*1000/len(line))[1:])
}

// appendFrame appends a message to b as a websocket frame.
func appendFrame(b []byte, number int) []byte {
	const finalText, length16 = 0x81, 126 // RFC 6455, section 5.2
	return appendMessage(append(b, finalText, length16, messageBytes>>8, messageBytes&0xff), number, time.Now())
}

// remote serves the websockets and polled URLs of one contestant, and counts the messages in its webhooks and standard
// output. It runs in the benchmark's process, whose CPU time doesn't count.
type remote struct {
	server         *httptest.Server
	address        string
	workload       *workload
	polls, arrived atomic.Int64

	mu    sync.Mutex
	feeds []net.Conn
}

// urlPrefix returns the URL of a websocket, poll or webhook on the remote at address, without its number.
func (s source) urlPrefix(address string) string {
	switch s {
	case fromWebsockets:
		return "ws://" + address + "/ws/"
	case fromPolls:
		return "http://" + address + "/poll/"
	}
	return "http://" + address + "/in/"
}

func startRemote(w *workload) *remote {
	r := &remote{workload: w}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /ws/", r.serveFeed)
	mux.HandleFunc("GET /poll/", r.servePoll)
	mux.HandleFunc("POST /in/", r.serveWebhook)
	r.server = httptest.NewServer(mux)
	r.address = r.server.Listener.Addr().String()
	return r
}

// serveFeed adds a websocket to r.feeds, and answers its pings until the client closes it.
func (r *remote) serveFeed(w http.ResponseWriter, q *http.Request) {
	conn, err := new(websocket.Upgrader).Upgrade(w, q, nil)
	if err != nil {
		return // Upgrade has sent the response
	}
	defer conn.Close()
	// The default handler would leave a write deadline on the connection.
	conn.SetPingHandler(func(data string) error { return conn.WriteMessage(websocket.PongMessage, []byte(data)) })
	r.mu.Lock()
	r.feeds = append(r.feeds, conn.NetConn())
	r.mu.Unlock()
	for err == nil {
		_, _, err = conn.NextReader()
	}
}

func (r *remote) listFeeds() []net.Conn {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.feeds)
}

// servePoll responds with one message. It sends no ETag, so the client has to compare bodies.
func (r *remote) servePoll(w http.ResponseWriter, _ *http.Request) {
	number, at := int(r.polls.Add(1)), time.Now()
	if !r.workload.changing {
		number, at = 0, time.UnixMicro(1e15)
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(appendMessage(nil, number, at)) // the client may be gone
}

func (r *remote) serveWebhook(w http.ResponseWriter, q *http.Request) {
	body, _ := io.ReadAll(q.Body) // a failure shows in the count
	_, _ = r.Write(body)
	if r.workload.lifelike {
		delayResponse(q)
	}
	w.WriteHeader(http.StatusNoContent)
}

// Write counts the messages in a contestant's output.
func (r *remote) Write(output []byte) (int, error) {
	r.arrived.Add(int64(bytes.Count(output, []byte(messageMark))))
	return len(output), nil
}
