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

// feedRounds is how often each way is measured, in turns: others use the machine as well, and the middle one counts.
const feedRounds = 5

// feedResult is how one feed went.
type feedResult struct {
	took, cpu time.Duration
}

// measureThroughput sends a feed through a websocket to each of two sinks, and to a program that does nothing but read it.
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

// throughputRows returns the rate of messages, and the processor time for each.
func throughputRows(what string, r feedResult) []row {
	return []row{
		rateRow(what, 1, feedSize, r.took),
		valueRow("  processor time for each", 1, float64(r.cpu.Nanoseconds())/1e3/feedSize, "µs"),
	}
}

// medianResult sorts the trips by duration and returns the median.
func medianResult(runs []feedResult) feedResult {
	slices.SortFunc(runs, func(a, b feedResult) int { return int(a.took - b.took) })
	return runs[len(runs)/2]
}

// feedRunner is a node between a feeder and where the feed goes.
type feedRunner struct {
	*stage
	node    *fleet.Node
	address string // of the feeder
	feeds   int    // that were opened so far
}

func (p *feedRunner) nextFeedName() string { p.feeds++; return fmt.Sprint("feed-", p.feeds) }

func (p *feedRunner) url(name string) string { return "ws://" + p.address + "/feed/" + name }

// fetchArrivals asks the feeder what has come of a feed; with whole, once all of it has.
func (p *feedRunner) fetchArrivals(ctx context.Context, name, whole string) (a arrivals, err error) {
	return a, receiverClient{p.address}.call(ctx, http.MethodGet, "/arrivals/"+name+"?whole="+whole, &a)
}

// runBareReader has the plain program read a feed.
func (p *feedRunner) runBareReader(ctx context.Context) (r feedResult, err error) {
	name := p.nextFeedName()
	h, err := startHelper(roleReader, p.url(name))
	if err != nil {
		return r, err
	}
	defer h.close()
	var came arrivals
	if err := json.NewDecoder(h.stdout).Decode(&came); err != nil {
		return r, fmt.Errorf("read what the plain program says: %w", err)
	}
	r.cpu = fleet.ProcessorTime(h.cmd.Process.Pid)
	fed, err := p.fetchArrivals(ctx, name, "")
	r.took = came.Ended.Sub(fed.Began)
	return r, errors.Join(err, came.checkComplete())
}

// runStdoutSink has the node write a feed to its standard output, which is a file.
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

// runHTTPSink has the node post a feed back to the feeder.
func (p *feedRunner) runHTTPSink(ctx context.Context) (feedResult, error) {
	name := p.nextFeedName()
	sink := fmt.Sprintf(`{"type": "http", "url": "http://%s/take/%s", "batch": {"max": 100}}`, p.address, name)
	return p.runResource(ctx, name, sink, func() (arrivals, error) { return p.fetchArrivals(ctx, name, "yes") })
}

// runResource puts a resource that opens a feed, and deletes it when all has arrived.
func (p *feedRunner) runResource(ctx context.Context, name, sink string, arrived func() (arrivals, error)) (r feedResult, err error) {
	path := cluster.ResourcePath(cluster.Key{Kind: "websocket", ID: name})
	before := fleet.ProcessorTime(p.node.Worker.PID)
	if err := p.Put(ctx, path, fmt.Sprintf(`{"url": %q, "sink": %s}`, p.url(name), sink)); err != nil {
		return r, err
	}
	came, err := arrived()
	if err != nil {
		return r, err
	}
	r.took, r.cpu = came.Ended.Sub(came.Began), fleet.ProcessorTime(p.node.Worker.PID)-before
	return r, errors.Join(came.checkComplete(), p.Delete(ctx, path))
}

const (
	feedSize  = 500_000 // messages of a feed
	feedBytes = 256     // of each
)

// feedMessage is the one of a number, JSON of feedBytes.
func feedMessage(number int) []byte {
	head := fmt.Appendf(nil, `{"number":%07d,"pad":"`, number+1_000_000) // as JSON has no leading zeros
	return append(append(head, bytes.Repeat([]byte("x"), feedBytes-len(head)-2)...), `"}`...)
}

// arrivals is which messages of a feed have come, and when.
type arrivals struct {
	Began, Ended time.Time // the feeder had its first message to send; the last of all came
	Came, Twice  int       // different ones, and those that had come before

	seen [feedSize]bool
}

// record notes all messages of a text, whatever they are wrapped in.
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
				a.Came++
			}
		}
		text = rest[7:]
	}
}

// checkComplete tells what is wrong unless each message has come once.
func (a *arrivals) checkComplete() error {
	if a.Came != feedSize || a.Twice != 0 {
		return fmt.Errorf("%d of %d messages came, %d of them twice", a.Came, feedSize, a.Twice)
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

// feedState is a feed by its name, known from the first time that somebody speaks of it.
type feedState struct {
	arrivals
	done chan struct{} // closed when all has come by POST
}

// stateOf returns the feed that a request is about; the caller holds the mutex.
func (f *feeder) stateOf(q *http.Request) *feedState {
	name := q.PathValue("name")
	if f.feeds[name] == nil {
		f.feeds[name] = &feedState{done: make(chan struct{})}
	}
	return f.feeds[name]
}

func (f *feeder) serveFeed(w http.ResponseWriter, q *http.Request) {
	upgrader := websocket.Upgrader{}
	conn, err := upgrader.Upgrade(w, q, nil)
	if err != nil {
		return // Upgrade has answered
	}
	defer conn.Close()
	frames := feedFrames()
	f.mu.Lock()
	f.stateOf(q).Began = time.Now()
	f.mu.Unlock()
	_, err = conn.NetConn().Write(frames)
	for err == nil { // whoever has opened it closes it
		_, _, err = conn.NextReader()
	}
}

func (f *feeder) servePost(_ http.ResponseWriter, q *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.body.Reset()
	if _, err := f.body.ReadFrom(q.Body); err != nil {
		return
	}
	fed := f.stateOf(q)
	before := fed.Came
	fed.record(f.body.Bytes())
	if fed.Came == feedSize && before < feedSize {
		fed.Ended = time.Now()
		close(fed.done)
	}
}

// serveArrivals tells what has come of a feed; with ?whole once all of it has.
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
	_ = json.NewEncoder(w).Encode(&fed.arrivals) // who asked may be gone
}

// serveFeeder listens until its standard input ends.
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
	serving.Go(func() { _ = server.Serve(l) }) // it ends when it is closed
	_, _ = io.Copy(io.Discard, until)
	err = server.Close()
	serving.Wait()
	return err
}

// readFeed is the plainest program that reads a feed; it prints when it had all of it, and how many messages that was.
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
	for came.Came < feedSize {
		if _, _, err := conn.ReadMessage(); err != nil {
			return fmt.Errorf("read: %w", err)
		}
		came.Came++
	}
	came.Ended = time.Now()
	if err := json.NewEncoder(os.Stdout).Encode(&came); err != nil {
		return fmt.Errorf("read: %w", err)
	}
	_, _ = io.Copy(io.Discard, os.Stdin) // it is asked how much processor time it took
	return nil
}
