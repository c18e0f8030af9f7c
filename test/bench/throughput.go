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
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/fleet"
)

// feedRounds is the number of measurements of each variant. The variants alternate and the median counts, because the
// machine may be shared.
const feedRounds = 5

// feedResult holds the elapsed time and the CPU time of one feed.
type feedResult struct {
	took, cpu time.Duration
}

// measureThroughput sends a feed through a websocket to each of two sinks, and to a baseline that only reads it.
func measureThroughput(ctx context.Context, s *stage) ([]row, error) {
	h, address, err := startListener(roleFeeder)
	if err != nil {
		return nil, err
	}
	defer h.close()
	node, err := s.Start(ctx, nodeID(0))
	if err != nil {
		return nil, err
	}
	p := &feedRunner{stage: s, node: node, address: address}
	var bare, stdout, posted []feedResult
	for range feedRounds {
		for _, way := range []struct {
			runs *[]feedResult
			feed func(context.Context) (feedResult, error)
		}{{&bare, p.runBareReader}, {&stdout, p.runStdoutSink}, {&posted, p.runHTTPSink}} {
			r, err := way.feed(ctx)
			if err != nil {
				return nil, fmt.Errorf("%w\n%s", err, node.Tail())
			}
			*way.runs = append(*way.runs, r)
		}
	}
	plain := medianResult(bare)
	rows := append(throughputRows("a loop of ReadMessage alone", plain),
		valueRow("  its share of a core; with less, the feeder sets the pace", 1, plain.cpu.Seconds()/plain.took.Seconds(), "").atLeast(0.9),
		valueRow("  its slowest round / its fastest", 1, bare[feedRounds-1].took.Seconds()/bare[0].took.Seconds(), ""))
	compare := func(what string, r feedResult, goal float64) {
		rows = append(append(rows, throughputRows(what, r)...), valueRow("  rate / that of the loop", 1, plain.took.Seconds()/r.took.Seconds(), "").atLeast(goal))
	}
	compare("messages of 256 B from a websocket to standard output, one node", medianResult(stdout), 0.8)
	compare("the same to an http sink, 100 in a request", medianResult(posted), 0.6)
	return rows, nil
}

// throughputRows returns rows for the message rate and the CPU time per message.
func throughputRows(what string, r feedResult) []row {
	return []row{
		rateRow(what, 1, feedSize, r.took),
		valueRow("  processor time for each", 1, float64(r.cpu.Nanoseconds())/1e3/feedSize, "µs"),
	}
}

// medianResult sorts runs by duration and returns the median.
func medianResult(runs []feedResult) feedResult {
	slices.SortFunc(runs, func(a, b feedResult) int { return int(a.took - b.took) })
	return runs[len(runs)/2]
}

// feedRunner passes feeds from a feeder through a node, or through the baseline reader.
type feedRunner struct {
	*stage
	node    *fleet.Node
	address string // of the feeder
	feeds   int    // number of feeds opened so far
}

func (p *feedRunner) nextFeedName() string { p.feeds++; return fmt.Sprint("feed-", p.feeds) }

func (p *feedRunner) url(name string) string { return "ws://" + p.address + "/feed/" + name }

// fetchArrivals requests the arrivals of a feed from the feeder. If whole is not empty, it waits until the feed is
// complete.
func (p *feedRunner) fetchArrivals(ctx context.Context, name, whole string) (a arrivals, err error) {
	return a, receiverClient{p.address}.call(ctx, http.MethodGet, "/arrivals/"+name+"?whole="+whole, &a)
}

// runBareReader measures one feed with the baseline reader.
func (p *feedRunner) runBareReader(ctx context.Context) (r feedResult, err error) {
	name := p.nextFeedName()
	h, err := startHelper(roleReader, p.url(name))
	if err != nil {
		return r, err
	}
	defer h.close()
	var came arrivals
	if err := json.NewDecoder(h.stdout).Decode(&came); err != nil {
		return r, fmt.Errorf("read the baseline reader's output: %w", err)
	}
	r.cpu = fleet.CPUTime(h.cmd.Process.Pid)
	fed, err := p.fetchArrivals(ctx, name, "")
	r.took = came.Ended.Sub(fed.Began)
	return r, errors.Join(err, came.checkComplete())
}

// runStdoutSink measures one feed that the node writes to its standard output, which is a file.
func (p *feedRunner) runStdoutSink(ctx context.Context) (feedResult, error) {
	name, log := p.nextFeedName(), p.node.LogPath()
	info, err := os.Stat(log)
	if err != nil {
		return feedResult{}, fmt.Errorf("read log: %w", err)
	}
	return p.runResource(ctx, name, `{"type": "stdout"}`, func() (came arrivals, err error) {
		last := feedMessage(feedSize - 1)
		if err := waitFor(ctx, "the last message", func() (bool, error) { return tailContains(log, info.Size(), last) }); err != nil {
			return came, err
		}
		came.Ended = time.Now()
		text, err := os.ReadFile(log)
		if err != nil {
			return came, fmt.Errorf("read log: %w", err)
		}
		came.record(text[info.Size():])
		fed, err := p.fetchArrivals(ctx, name, "")
		came.Began = fed.Began
		return came, errors.Join(err, os.Truncate(log, info.Size())) // or the kernel writes it to disk during later rounds
	})
}

// runHTTPSink measures one feed that the node posts back to the feeder.
func (p *feedRunner) runHTTPSink(ctx context.Context) (feedResult, error) {
	name := p.nextFeedName()
	sink := fmt.Sprintf(`{"type": "http", "url": "http://%s/take/%s", "batch": {"max": 100}}`, p.address, name)
	return p.runResource(ctx, name, sink, func() (arrivals, error) { return p.fetchArrivals(ctx, name, "yes") })
}

// runResource creates a websocket resource for a feed, waits until arrived returns, and deletes the resource.
func (p *feedRunner) runResource(ctx context.Context, name, sink string, arrived func() (arrivals, error)) (r feedResult, err error) {
	path := cluster.ResourcePath(cluster.Key{Kind: "websocket", ID: name})
	before := fleet.CPUTime(p.node.Worker.PID)
	if err := p.Put(ctx, path, fmt.Sprintf(`{"url": %q, "sink": %s}`, p.url(name), sink)); err != nil {
		return r, err
	}
	came, err := arrived()
	if err != nil {
		return r, err
	}
	r.took, r.cpu = came.Ended.Sub(came.Began), fleet.CPUTime(p.node.Worker.PID)-before
	return r, errors.Join(came.checkComplete(), p.Delete(ctx, path))
}

const (
	feedSize  = 500_000 // messages per feed
	feedBytes = 256     // bytes per message
)

// feedMessage returns the message with the given number, as feedBytes bytes of JSON.
func feedMessage(number int) []byte {
	// the offset avoids leading zeros, which JSON forbids
	head := fmt.Appendf(nil, `{"number":%07d,"pad":"`, number+1_000_000)
	return append(append(head, bytes.Repeat([]byte("x"), feedBytes-len(head)-2)...), `"}`...)
}

// arrivals records which messages of a feed have arrived.
type arrivals struct {
	Began, Ended    time.Time // when the feeder started to send; when the last message arrived
	Received, Twice int       // distinct messages; duplicates

	seen [feedSize]bool
}

// record counts every feed message in text, regardless of its envelope.
func (a *arrivals) record(text []byte) {
	for {
		_, rest, found := bytes.Cut(text, []byte(`{"number":`))
		if !found || len(rest) < 7 {
			return
		}
		number, err := strconv.Atoi(string(rest[:7]))
		if number -= 1_000_000; err == nil && number >= 0 && number < feedSize {
			if a.seen[number] {
				a.Twice++
			} else {
				a.seen[number] = true
				a.Received++
			}
		}
		text = rest[7:]
	}
}

// checkComplete returns an error unless each message has arrived exactly once.
func (a *arrivals) checkComplete() error {
	if a.Received != feedSize || a.Twice != 0 {
		return fmt.Errorf("%d of %d messages came, %d of them twice", a.Received, feedSize, a.Twice)
	}
	return nil
}

// feedFrames is a whole feed as websocket frames. The feeder sends it in one write, so that the reader sets the pace.
// With a write for each message, a reader that keeps up only measures the feeder, and the cost of being woken by it.
var feedFrames = sync.OnceValue(func() (frames []byte) {
	const finalText, length16 = 0x81, 126 // RFC 6455, section 5.2
	for i := range feedSize {
		frames = append(append(frames, finalText, length16, feedBytes>>8, feedBytes&0xff), feedMessage(i)...)
	}
	return frames
})

// feeder sends a feed to each client that opens it, and receives the messages again by POST.
type feeder struct {
	mu    sync.Mutex
	feeds map[string]*feedState
	body  bytes.Buffer // of the last POST; the feeder shares the cores with the node, so it makes no garbage
}

// feedState is the state of one named feed. It is created by the first request that names the feed.
type feedState struct {
	arrivals
	done chan struct{} // closed when all messages have arrived by POST
}

// stateOf returns the state of the feed that q names. The caller must hold f.mu.
func (f *feeder) stateOf(q *http.Request) *feedState {
	name := q.PathValue("name")
	if f.feeds[name] == nil {
		f.feeds[name] = &feedState{done: make(chan struct{})}
	}
	return f.feeds[name]
}

// serveFeed sends a whole feed on a websocket, and records when it started.
func (f *feeder) serveFeed(w http.ResponseWriter, q *http.Request) {
	upgrader := websocket.Upgrader{}
	conn, err := upgrader.Upgrade(w, q, nil)
	if err != nil {
		return // Upgrade has sent the response
	}
	defer conn.Close()
	frames := feedFrames()
	f.mu.Lock()
	f.stateOf(q).Began = time.Now()
	f.mu.Unlock()
	_, err = conn.NetConn().Write(frames)
	for err == nil { // wait for the client to close
		_, _, err = conn.NextReader()
	}
}

// servePost records the feed messages in the body of a sink's POST.
func (f *feeder) servePost(_ http.ResponseWriter, q *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.body.Reset()
	if _, err := f.body.ReadFrom(q.Body); err != nil {
		return
	}
	fed := f.stateOf(q)
	before := fed.Received
	fed.record(f.body.Bytes())
	if fed.Received == feedSize && before < feedSize {
		fed.Ended = time.Now()
		close(fed.done)
	}
}

// serveArrivals responds with the arrivals of a feed. With ?whole it first waits until the feed is complete.
func (f *feeder) serveArrivals(w http.ResponseWriter, q *http.Request) {
	f.mu.Lock()
	fed := f.stateOf(q)
	f.mu.Unlock()
	if q.FormValue("whole") != "" {
		select {
		case <-fed.done:
		case <-q.Context().Done():
			return
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	_ = json.NewEncoder(w).Encode(&fed.arrivals) // the client may be gone
}

// serveFeeder runs a feeder, passes its address to the callback, and returns when until reaches EOF.
func serveFeeder(address func(string), until io.Reader) error {
	f := &feeder{feeds: map[string]*feedState{}}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /feed/{name}", f.serveFeed)
	mux.HandleFunc("POST /take/{name}", f.servePost)
	mux.HandleFunc("GET /arrivals/{name}", f.serveArrivals)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	address(l.Addr().String())
	server := &http.Server{Handler: mux}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) }) // returns on Close
	_, _ = io.Copy(io.Discard, until)
	err = server.Close()
	serving.Wait()
	return err
}

// readFeed is the baseline that only reads a feed. It prints the message count and the time of the last message.
func readFeed(args []string) error {
	if len(args) != 1 {
		return errors.New("read: want URL")
	}
	conn, _, err := websocket.DefaultDialer.Dial(args[0], nil)
	if err != nil {
		return fmt.Errorf("read: %w", err)
	}
	defer conn.Close()
	var came arrivals
	for came.Received < feedSize {
		if _, _, err := conn.ReadMessage(); err != nil {
			return fmt.Errorf("read: %w", err)
		}
		came.Received++
	}
	came.Ended = time.Now()
	if err := json.NewEncoder(os.Stdout).Encode(&came); err != nil {
		return fmt.Errorf("read: %w", err)
	}
	_, _ = io.Copy(io.Discard, os.Stdin) // stay alive, so that the parent can read our CPU time
	return nil
}
