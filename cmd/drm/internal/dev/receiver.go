package dev

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
)

// ReceiveOptions are the flags of drm receive.
type ReceiveOptions struct {
	Listen, Secret string
	Answer         int
}

// Receive runs a webhook receiver until ctx ends. It prints each request, and a summary after each idle second and on
// exit.
func Receive(ctx context.Context, o ReceiveOptions, out io.Writer) error {
	if o.Secret == "" {
		secret := make([]byte, 24)
		_, _ = rand.Read(secret) // never returns an error
		o.Secret = "whsec_" + base64.StdEncoding.EncodeToString(secret)
	}
	r, err := startReceiver(o.Listen, o.Secret, o.Answer)
	if err != nil {
		return err
	}
	defer r.close()
	fmt.Fprintf(out, receiveHint, r.address, o.Secret, programName())
	quiet := time.NewTimer(time.Hour)
	defer quiet.Stop()
	for {
		select {
		case post := <-r.posts:
			fmt.Fprintln(out, terminal.Sanitize(post.String()))
			quiet.Reset(time.Second)
		case <-quiet.C:
			fmt.Fprintln(out, terminal.Sanitize(r.summary()))
		case <-ctx.Done():
			fmt.Fprintln(out, terminal.Sanitize(r.summary()))
			return nil
		}
	}
}

// receiveHint shows how to create a webhook that calls the receiver and probes it for events in doubt.
const receiveHint = `receiving at http://%[1]s/; to create a webhook for the topic orders and publish an event:
  %[3]s put webhook/shop '{"url":"http://%[1]s/","topics":["orders"],"signing":{"keys":[{"secret":"%[2]s"}]},` +
	`"in_doubt":"probe","probe":{"url":"http://%[1]s/seen/{id}"}}'
  %[3]s publish orders --data '{"n":1}'

`

// receiver is an HTTP server for webhooks. It verifies the signature of each request and counts requests by event.
type receiver struct {
	address  string
	posts    chan receivedPost // each POST, in order of arrival
	status   int
	verifier *standardwebhooks.Webhook

	server http.Server
	stop   chan struct{}
	group  sync.WaitGroup

	mu           sync.Mutex
	postsByID    map[string]int // validly signed POSTs, by webhook-id
	good         int            // POSTs with a valid signature
	bad          int            // POSTs with an invalid signature
	epochs       []string       // the senders' epochs, in order of first appearance
	postsByEpoch map[string]int // validly signed POSTs, by epoch
	probes       int            // requests to /seen
	probeHits    int            // probes for events that had arrived
}

// receivedPost is one webhook request.
type receivedPost struct {
	at                 time.Time
	id, attempt, epoch string
	body               string
	err                error // the result of verifying the signature
}

// shownBody is how many characters of a body are printed. About 100 of them precede the data of an event.
const shownBody = 400

// maxPostBytes limits the size of a request body.
const maxPostBytes = 16 << 20

// startReceiver starts a receiver on the address listen. The caller must read from posts, and finally call close.
func startReceiver(listen, secret string, status int) (*receiver, error) {
	verify, err := standardwebhooks.NewWebhook(secret)
	if err != nil {
		return nil, fmt.Errorf("read --secret: %w; expected whsec_ followed by base64", err)
	}
	listener, err := tryListen(listen, "listen", nil)
	if err != nil {
		return nil, err
	}
	r := &receiver{
		address: listener.Addr().String(), posts: make(chan receivedPost, 64), status: status, verifier: verify,
		stop: make(chan struct{}), postsByID: map[string]int{}, postsByEpoch: map[string]int{},
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /", r.handlePost)
	mux.HandleFunc("GET /seen/{id}", r.handleProbe)
	r.server.Handler, r.server.ReadHeaderTimeout = mux, 5*time.Second
	r.group.Go(func() { _ = r.server.Serve(listener) })
	return r, nil
}

// close closes all connections and waits for the server to stop.
func (r *receiver) close() {
	close(r.stop)
	_ = r.server.Close()
	r.group.Wait()
}

// handlePost verifies and records a webhook request. It responds with r.status, or with 401 if the signature is
// invalid.
func (r *receiver) handlePost(w http.ResponseWriter, q *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, q.Body, maxPostBytes))
	if err != nil {
		return
	}
	post := receivedPost{
		at: time.Now(), id: q.Header.Get("Webhook-Id"), attempt: q.Header.Get("Drm-Attempt"), epoch: q.Header.Get(cluster.FenceHeader),
		body: string(body), err: r.verifier.Verify(body, q.Header),
	}
	r.recordPost(post)
	select {
	case r.posts <- post:
	case <-r.stop:
	}
	if post.err != nil {
		http.Error(w, "invalid signature: "+post.err.Error(), http.StatusUnauthorized)
		return
	}
	w.WriteHeader(r.status)
}

func (r *receiver) recordPost(post receivedPost) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if post.err != nil {
		r.bad++
		return
	}
	r.good++
	r.postsByID[post.id]++
	r.postsByEpoch[post.epoch]++
	if r.postsByEpoch[post.epoch] == 1 {
		r.epochs = append(r.epochs, post.epoch)
	}
}

// handleProbe responds with 200 if the event has arrived, and with 404 otherwise.
func (r *receiver) handleProbe(w http.ResponseWriter, q *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.probes++
	if r.postsByID[q.PathValue("id")] == 0 {
		http.NotFound(w, q)
		return
	}
	r.probeHits++
}

// summary returns one line with the counts of events, duplicates, signatures, epochs and probes.
func (r *receiver) summary() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	text := new(strings.Builder)
	fmt.Fprintf(text, "%s in %d POSTs", terminal.Count(len(r.postsByID), "event"), r.good)
	var again []string
	for id, n := range r.postsByID {
		if n > 1 {
			again = append(again, id)
		}
	}
	switch slices.Sort(again); {
	case len(again) > 0:
		fmt.Fprintf(text, ", %d of them more than once: %s", len(again), strings.Join(again[:min(len(again), 5)], ", "))
	case r.good > 0:
		text.WriteString(", each once")
	}
	fmt.Fprintf(text, "; signatures: %d good, %d bad", r.good, r.bad)
	var epochs []string
	for _, epoch := range r.epochs {
		epochs = append(epochs, fmt.Sprintf("%d under epoch %s", r.postsByEpoch[epoch], epoch))
	}
	if len(epochs) > 0 {
		text.WriteString("; " + strings.Join(epochs, ", "))
	}
	if r.probes > 0 {
		fmt.Fprintf(text, "; probes: %d, of which %d found the event", r.probes, r.probeHits)
	}
	return text.String()
}

// String formats the request as one line.
func (p receivedPost) String() string {
	signature := "good"
	if p.err != nil {
		signature = "BAD: " + p.err.Error()
	}
	return fmt.Sprintf("%s  %s  attempt %s  epoch %s  signature %s  %s", p.at.Format(timestampLayout), p.id, p.attempt, p.epoch, signature, terminal.Truncate(p.body, shownBody))
}
