//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/lease"
)

// loader publishes events of 1 KiB.
type loader struct {
	store     *lease.Store
	publisher *eventlog.Publisher
	next      int // the number of the next event
}

// eventData is the payload of each event.
var eventData = json.RawMessage(`"` + strings.Repeat("x", 1<<10-2) + `"`)

func topic(i int) string { return fmt.Sprintf("t%d", i) }

// nextEvents returns the next n events, assigned round-robin to the given number of topics.
func (l *loader) nextEvents(n, topics int) []events.Event {
	es := make([]events.Event, n)
	for i := range es {
		es[i] = events.Event{Topic: topic(l.next % topics), ID: fmt.Sprintf("e%09d", l.next), Time: time.Now(), Data: eventData}
		l.next++
	}
	return es
}

func (l *loader) publish(ctx context.Context, es []events.Event) error {
	for _, r := range l.publisher.Publish(ctx, es, false) {
		if r.Err != nil {
			return r.Err
		}
	}
	return nil
}

// fill publishes n events as fast as four concurrent publishers can.
func (l *loader) fill(ctx context.Context, n, topics int) error {
	const publishers, batch = 4, 1000
	var filling sync.WaitGroup
	failed := make([]error, publishers)
	batches := make(chan []events.Event)
	for who := range publishers {
		filling.Go(func() {
			for es := range batches {
				failed[who] = errors.Join(failed[who], l.publish(ctx, es))
			}
		})
	}
	for ; n > 0; n -= batch {
		batches <- l.nextEvents(min(n, batch), topics)
	}
	close(batches)
	filling.Wait()
	return errors.Join(failed...)
}

// publishAtRate publishes rate events a second for span, and returns their number. It sends a batch every 10 ms,
// without waiting for earlier batches.
func (l *loader) publishAtRate(ctx context.Context, rate float64, topics int, span time.Duration) (n int, err error) {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	var publishing sync.WaitGroup
	var mu sync.Mutex
	for began := time.Now(); ; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return n, context.Cause(ctx)
		}
		since := min(time.Since(began), span)
		es := l.nextEvents(int(rate*since.Seconds())-n, topics)
		n += len(es)
		publishing.Go(func() {
			failed := l.publish(ctx, es)
			mu.Lock()
			defer mu.Unlock()
			err = errors.Join(err, failed)
		})
		if since == span {
			break
		}
	}
	publishing.Wait()
	return n, err
}

// receiver is the target of the webhooks, and runs in its own process. It accepts and records every POST.
type receiver struct {
	mu      sync.Mutex
	stats   receiverStats
	seen    map[string]bool // keyed by path and webhook-id
	goal    int             // the POST count that serveStats waits for
	reached chan struct{}
	mute    chan struct{} // if not nil, responses are held until it is closed
}

// receiverStats counts what a receiver has seen since its last reset.
type receiverStats struct {
	Posts, Twice   int // all POSTs; duplicates
	InFlight, Most int // POSTs in flight: now, and at the peak
	First, Last    time.Time
	Runs           map[string]time.Time // time of each run's first POST, by runKey
	Lags           []time.Duration      // from each event's timestamp to its POST
}

// serveReceiver runs a receiver, passes its address to the callback, and returns when until reaches EOF.
func serveReceiver(address func(string), until io.Reader) error {
	r := &receiver{}
	r.reset()
	mux := http.NewServeMux()
	mux.HandleFunc("POST /in/", r.servePost)
	mux.HandleFunc("GET /tally", r.serveStats)
	mux.HandleFunc("DELETE /tally", func(http.ResponseWriter, *http.Request) { r.reset() })
	mux.HandleFunc("PUT /mute", func(http.ResponseWriter, *http.Request) { r.setMute(make(chan struct{})) })
	mux.HandleFunc("DELETE /mute", func(http.ResponseWriter, *http.Request) { r.setMute(nil) })
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	server := &http.Server{Handler: mux}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) }) // returns on Close
	address(l.Addr().String())
	_, _ = io.Copy(io.Discard, until)
	err = server.Close()
	serving.Wait()
	return err
}

func (r *receiver) reset() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stats, r.seen = receiverStats{Runs: map[string]time.Time{}}, map[string]bool{}
}

// setMute releases the responses held so far. If mute is not nil, later responses are held until the next call.
func (r *receiver) setMute(mute chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mute != nil {
		close(r.mute)
	}
	r.mute = mute
}

// servePost records a POST, and responds once the receiver is not muted.
func (r *receiver) servePost(_ http.ResponseWriter, q *http.Request) {
	body, err := io.ReadAll(q.Body)
	if err != nil {
		return
	}
	mute := r.record(q, body)
	if mute != nil {
		select {
		case <-mute:
		case <-q.Context().Done():
		}
	}
	r.mu.Lock()
	r.stats.InFlight--
	r.mu.Unlock()
}

// record counts a POST, and returns the channel that holds back its response, or nil.
func (r *receiver) record(q *http.Request, body []byte) (mute chan struct{}) {
	now, at := time.Now(), eventTime(body)
	event, fence := q.URL.Path+" "+q.Header.Get("Webhook-Id"), runKey(path.Base(q.URL.Path), q.Header.Get("Drm-Fence"))
	r.mu.Lock()
	defer r.mu.Unlock()
	t := &r.stats
	t.Posts++
	if t.Posts == 1 {
		t.First = now
	}
	t.Last = now
	if r.seen[event] {
		t.Twice++
	}
	r.seen[event] = true
	if _, known := t.Runs[fence]; !known {
		t.Runs[fence] = now
	}
	if !at.IsZero() {
		t.Lags = append(t.Lags, now.Sub(at))
	}
	t.InFlight++
	t.Most = max(t.Most, t.InFlight)
	if r.reached != nil && t.Posts >= r.goal {
		close(r.reached)
		r.reached = nil
	}
	return r.mute
}

// runKey identifies one run of a webhook.
func runKey(id, epoch string) string { return id + " " + epoch }

// eventTime returns the timestamp near the start of a standard payload, or zero if there is none.
func eventTime(body []byte) (at time.Time) {
	_, rest, _ := bytes.Cut(body[:min(len(body), 200)], []byte(`"timestamp":"`))
	text, _, _ := bytes.Cut(rest, []byte(`"`))
	_ = at.UnmarshalText(text)
	return at
}

// serveStats responds with the stats once the requested number of POSTs has arrived. Only one request may wait at a
// time.
func (r *receiver) serveStats(w http.ResponseWriter, q *http.Request) {
	goal, err := strconv.Atoi(q.FormValue("posts"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	r.mu.Lock()
	reached := make(chan struct{})
	r.goal, r.reached = goal, reached
	if r.stats.Posts >= goal {
		close(reached)
		r.reached = nil
	}
	r.mu.Unlock()
	select {
	case <-reached:
	case <-q.Context().Done():
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	_ = json.NewEncoder(w).Encode(r.stats) // the client may be gone
}

// receiverClient is the client of a receiver in another process.
type receiverClient struct{ address string }

// url returns the URL to which the webhook id delivers.
func (r receiverClient) url(id string) string { return "http://" + r.address + "/in/" + id }

func (r receiverClient) reset(ctx context.Context) error {
	return r.call(ctx, http.MethodDelete, "/tally", nil)
}

func (r receiverClient) mute(ctx context.Context) error {
	return r.call(ctx, http.MethodPut, "/mute", nil)
}

func (r receiverClient) unmute(ctx context.Context) error {
	return r.call(ctx, http.MethodDelete, "/mute", nil)
}

// awaitPosts waits until the receiver has seen the given number of POSTs, and returns its stats.
func (r receiverClient) awaitPosts(ctx context.Context, posts int) (t receiverStats, err error) {
	return t, r.call(ctx, http.MethodGet, fmt.Sprintf("/tally?posts=%d", posts), &t)
}

// call sends a request, and decodes the JSON response into answer unless that is nil.
func (r receiverClient) call(ctx context.Context, method, path string, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, "http://"+r.address+path, nil)
	if err != nil {
		return fmt.Errorf("call receiver: %w", err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return fmt.Errorf("call receiver: %w", err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("call receiver for %s: %s", path, response.Status)
	}
	if answer == nil {
		return nil
	}
	if err := json.NewDecoder(response.Body).Decode(answer); err != nil {
		return fmt.Errorf("decode the receiver's response: %w", err)
	}
	return nil
}
