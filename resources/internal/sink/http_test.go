package sink

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// receiver is an HTTP server that records requests. A callback responds to each, given its number starting at 1.
type receiver struct {
	*httptest.Server
	mu       sync.Mutex
	requests []*http.Request
	bodies   []string
}

func receive(t *testing.T, answer func(n int, w http.ResponseWriter, r *http.Request)) *receiver {
	t.Helper()
	rec := &receiver{}
	rec.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		rec.mu.Lock()
		rec.requests = append(rec.requests, r)
		rec.bodies = append(rec.bodies, string(body))
		n := len(rec.requests)
		rec.mu.Unlock()
		answer(n, w, r)
	}))
	t.Cleanup(rec.Close)
	return rec
}

func (r *receiver) count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.requests)
}

func openHTTP(t *testing.T, url, fields string, trouble func(error)) Sink {
	t.Helper()
	pools := httpclient.NewPools(&egress.Guard{AllowLoopback: true}, nil)
	t.Cleanup(pools.Close)
	set := NewSet(Options{Stdout: io.Discard, HTTP: pools})
	cache := tokens.NewCache(t.Context(), statetest.Run(t, state.EmptyStore{}), cluster.Claim{Held: t.Context()})
	t.Cleanup(cache.Close)
	return set.Open(readSpec(t, `{"type": "http", "url": "`+url+`", "retry": {"initial": "10ms", "max": "50ms"}`+fields+`}`), cache, trouble)
}

func ok(int, http.ResponseWriter, *http.Request) {}

// By default each request carries one event, in order, with the epoch in a header. Secrets are read at each use.
func TestHTTPSingle(t *testing.T) {
	t.Setenv("SINK_KEY", "k1")
	rec := receive(t, ok)
	s := openHTTP(t, rec.URL+"/in?x=1", `, "headers": {"Authorization": {"from_env": "SINK_KEY"}}`, ignore)
	if err := deliver(t.Context(), s, sampleMessages(3)); err != nil {
		t.Fatal(err)
	}
	for i, body := range rec.bodies {
		r := rec.requests[i]
		var e received
		if err := json.Unmarshal([]byte(body), &e); err != nil || e.ID != fmt.Sprint("7-", i+1) {
			t.Errorf("request %d is %s", i, body)
		}
		if r.Method != http.MethodPost || r.URL.RawQuery != "x=1" || r.Header.Get("drm-fence") != "7" ||
			r.Header.Get("Authorization") != "k1" || r.Header.Get("Content-Type") != contentTypeEvent || r.Header.Get("Idempotency-Key") != "" {
			t.Errorf("request %d: %s %s %v", i, r.Method, r.URL, r.Header)
		}
	}
	if len(rec.bodies) != 3 {
		t.Errorf("%d requests", len(rec.bodies))
	}
}

// A batch is a JSON array.
func TestHTTPBatch(t *testing.T) {
	rec := receive(t, ok)
	if err := deliver(t.Context(), openHTTP(t, rec.URL, `, "batch": {"max": 2}`, ignore), sampleMessages(5)); err != nil {
		t.Fatal(err)
	}
	var sizes []int
	for i, body := range rec.bodies {
		var batch []received
		if err := json.Unmarshal([]byte(body), &batch); err != nil || rec.requests[i].Header.Get("Content-Type") != contentTypeBatch {
			t.Errorf("request %d: %s", i, body)
		}
		sizes = append(sizes, len(batch))
	}
	if fmt.Sprint(sizes) != "[2 2 1]" {
		t.Errorf("batches of %v", sizes)
	}
}

// Failures that can be fixed at the receiver are retried until the message is accepted. They include redirects, which
// are not followed, and connections closed without a response.
func TestHTTPRetries(t *testing.T) {
	rec := receive(t, func(n int, w http.ResponseWriter, _ *http.Request) {
		switch n {
		case 1:
			w.WriteHeader(http.StatusInternalServerError)
		case 2:
			w.Header().Set("Location", "/elsewhere")
			w.WriteHeader(http.StatusFound)
		case 3:
			w.WriteHeader(http.StatusNotFound)
		case 4:
			panic(http.ErrAbortHandler)
		case 5:
			w.WriteHeader(http.StatusTooManyRequests)
		}
	})
	var reported []error
	s := openHTTP(t, rec.URL+"/in?key=hush", "", func(err error) { reported = append(reported, err) })
	if err := deliver(t.Context(), s, sampleMessages(1)); err != nil {
		t.Fatal(err)
	}
	if rec.count() != 6 {
		t.Errorf("%d requests, want 6", rec.count())
	}
	for i, r := range rec.requests {
		if r.Method != http.MethodPost || r.URL.Path != "/in" || rec.bodies[i] != rec.bodies[0] {
			t.Errorf("request %d: %s %s %s", i, r.Method, r.URL, rec.bodies[i])
		}
	}
	if len(reported) != 6 || reported[5] != nil {
		t.Fatalf("told %v", reported)
	}
	for _, err := range reported[:5] {
		if err == nil || strings.Contains(err.Error(), "hush") {
			t.Errorf("told %v", err)
		}
	}
}

// Retry-After delays the next attempt.
func TestHTTPRetryAfter(t *testing.T) {
	t.Parallel()
	var first atomic.Int64
	rec := receive(t, func(n int, w http.ResponseWriter, _ *http.Request) {
		if n == 1 {
			first.Store(time.Now().UnixNano())
			w.Header().Set("Retry-After", "1")
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		if waited := time.Since(time.Unix(0, first.Load())); waited < time.Second {
			t.Errorf("came again after %s", waited)
		}
	})
	if err := deliver(t.Context(), openHTTP(t, rec.URL, "", ignore), sampleMessages(1)); err != nil {
		t.Fatal(err)
	}
}

// A response that fails the success expression is retried, with the spec's method and content type.
func TestHTTPSuccess(t *testing.T) {
	t.Parallel()
	rec := receive(t, func(n int, w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPut || r.Header.Get("Content-Type") != "text/x-own" || !strings.HasPrefix(r.UserAgent(), "drm/") {
			t.Errorf("%s with %v", r.Method, r.Header)
		}
		fmt.Fprintf(w, `{"ok": %t}`, n > 1)
	})
	var trouble error
	s := openHTTP(t, rec.URL, `, "success": "data.ok", "method": "PUT", "headers": {"content-type": "text/x-own"}`, func(err error) { trouble = cmp.Or(trouble, err) })
	if err := deliver(t.Context(), s, sampleMessages(1)); err != nil || rec.count() != 2 || !strings.Contains(fmt.Sprint(trouble), "success is false") {
		t.Errorf("%v after %d requests; the trouble was %v", err, rec.count(), trouble)
	}
}

// A message that the receiver rejects again, after it has accepted a later one, is dropped.
func TestHTTPRefused(t *testing.T) {
	rec := receive(t, func(n int, w http.ResponseWriter, _ *http.Request) {
		if n == 2 || n == 4 {
			w.WriteHeader(http.StatusUnprocessableEntity)
		}
	})
	err := deliver(t.Context(), openHTTP(t, rec.URL, "", ignore), sampleMessages(3))
	var refused *RefusedError
	if !errors.As(err, &refused) || refused.Messages != 1 || len(rec.bodies) != 4 || rec.bodies[3] != rec.bodies[1] {
		t.Errorf("got %v after %q, want the second message abandoned after two attempts", err, rec.bodies)
	}
}

// The error shows the receiver's explanation, and the remedy once a status that may concern one message has repeated.
func TestHTTPErrorsExplain(t *testing.T) {
	for _, test := range []struct {
		status     int
		body, want string
	}{
		{500, `{"detail": [{"msg": "field required"}]}`, "500 Internal Server Error: msg: field required; if the receiver refuses only message 7-1, set sink.on_error to dead_letter or drop"},
		{409, "exists", "409 Conflict: exists; if that means that the receiver has the message, accept the status with sink.success; " +
			"if the receiver refuses only message 7-1, set sink.on_error to dead_letter or drop"},
		{503, "<html><head><title>503 Back at noon</title></head>", "503 Service Unavailable: Back at noon"},
		{502, "<html><head><title>502 Bad Gateway</title></head>", "502 Bad Gateway"},
	} {
		rec := receive(t, func(n int, w http.ResponseWriter, _ *http.Request) {
			if n <= 2 {
				http.Error(w, test.body, test.status)
			}
		})
		var last error
		if err := deliver(t.Context(), openHTTP(t, rec.URL, "", func(err error) { last = cmp.Or(err, last) }), sampleMessages(1)); err != nil {
			t.Fatal(err)
		}
		if !strings.HasSuffix(fmt.Sprint(last), test.want) {
			t.Errorf("the error is %q, want it to end with %q", last, test.want)
		}
	}
}

// An unresponsive receiver costs one timeout per attempt. The delivery ends with its context.
func TestHTTPTimeoutAndEnd(t *testing.T) {
	release := make(chan struct{})
	rec := receive(t, func(_ int, _ http.ResponseWriter, r *http.Request) {
		select {
		case <-r.Context().Done():
		case <-release:
		}
	})
	defer close(release)
	cause := errors.New("moved")
	ctx, cancel := context.WithCancelCause(t.Context())
	var reported []error
	s := openHTTP(t, rec.URL, `, "timeout": "100ms"`, func(err error) {
		reported = append(reported, err)
		if len(reported) == 2 {
			cancel(cause)
		}
	})
	if err := deliver(ctx, s, sampleMessages(1)); !errors.Is(err, cause) {
		t.Errorf("deliver returned %v", err)
	}
	if !strings.Contains(fmt.Sprint(reported[0]), "no response within 100ms") {
		t.Errorf("told %v", reported[0])
	}
	before := rec.count()
	if err := deliver(ctx, s, sampleMessages(1)); !errors.Is(err, cause) || rec.count() != before {
		t.Errorf("after the end deliver returned %v and made %d requests", err, rec.count()-before)
	}
}

// An endless response body is not read, because the status is sufficient.
func TestHTTPEndlessAnswer(t *testing.T) {
	rec := receive(t, func(_ int, w http.ResponseWriter, _ *http.Request) {
		var err error
		for err == nil {
			_, err = w.Write(make([]byte, 32<<10))
		}
	})
	if err := deliver(t.Context(), openHTTP(t, rec.URL, "", ignore), sampleMessages(1)); err != nil {
		t.Error(err)
	}
}

// The egress guard applies to sinks as it does to resources.
func TestHTTPGuard(t *testing.T) {
	rec := receive(t, ok)
	ctx, cancel := context.WithCancel(t.Context())
	set := NewSet(Options{HTTP: httpclient.NewPools(&egress.Guard{}, nil)})
	var reported error
	s := set.open(readSpec(t, `{"type": "http", "url": "`+rec.URL+`"}`), func(err error) {
		reported = err
		cancel()
	})
	if err := deliver(ctx, s, sampleMessages(1)); err == nil || !egress.IsBlocked(reported) || rec.count() != 0 {
		t.Errorf("error %v, reported %v", err, reported)
	}
}

// TLS files are read for each connection, and a private CA is trusted if the spec names it.
func TestHTTPS(t *testing.T) {
	t.Parallel()
	server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	ctx, cancel := context.WithCancel(t.Context())
	untrusted := openHTTP(t, server.URL, "", func(err error) {
		if !strings.Contains(fmt.Sprint(err), "unknown authority; see tls.ca_file") {
			t.Errorf("told %v", err)
		}
		cancel()
	})
	if err := deliver(ctx, untrusted, sampleMessages(1)); err == nil {
		t.Error("an unknown CA was trusted")
	}
	if err := deliver(t.Context(), openHTTP(t, server.URL, `, "tls": {"ca_file": "`+writeCA(t, server)+`"}`, ignore), sampleMessages(1)); err != nil {
		t.Error(err)
	}
}

// Receivers deduplicate by webhook-id. So half of a batch must have a different ID than the whole, and equal message
// IDs of different resources must differ too. No ID that a server assigns can prevent delivery.
func TestHTTPRequestsHaveDistinctIDs(t *testing.T) {
	rec := receive(t, func(n int, w http.ResponseWriter, _ *http.Request) {
		if n == 1 {
			w.WriteHeader(http.StatusBadRequest)
		}
	})
	messages := sampleMessages(3)
	messages[0].ID, messages[2].ID, messages[2].Source = "a\nb", "a\nb", "drm/websocket/other"
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	s := openHTTP(t, rec.URL, `, "batch": {"max": 2}`, ignore)
	if err := errors.Join(deliver(ctx, s, messages[:2]), deliver(ctx, s, messages[2:])); err != nil {
		t.Fatal(err)
	}
	ids := map[string]bool{}
	for _, r := range rec.requests {
		ids[r.Header.Get("webhook-id")] = true
	}
	if len(rec.requests) != 4 || len(ids) != 4 || ids[""] {
		t.Errorf("%d requests have the ids %v", len(rec.requests), ids)
	}
}

// A receiver can be reached through a proxy, which is given the receiver's host name.
func TestHTTPThroughAProxy(t *testing.T) {
	through := receive(t, func(_ int, w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusProxyAuthRequired) })
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var reported error
	s := openHTTP(t, "http://feed.invalid/x", `, "network": {"proxy": "`+through.URL+`"}`, func(err error) {
		reported = err
		stop()
	})
	if err := deliver(ctx, s, sampleMessages(1)); err == nil || reported == nil || !strings.Contains(reported.Error(), "network.proxy: status 407") {
		t.Errorf("%v, %v", err, reported)
	}
	if r := through.requests[0]; r.Method != http.MethodPost || r.RequestURI != "http://feed.invalid/x" {
		t.Errorf("the proxy got %s %s", r.Method, r.RequestURI)
	}
}

// Plain data is batched by default, as one JSON value for each message. A rejection loses only the offending message.
func TestHTTPBatchOfData(t *testing.T) {
	messages := makeMessages("{\n \"a\": 1.50\r\n}", "two\nlines", "\"\xff\"", "", `[1]`, `{"reason":"r"}`)
	messages[5].Type = "drm.websocket.gap"
	values := []string{`{"a":1.50}`, `{"data":"two\nlines"}`, `{"data_base64":"Iv8i"}`, `{"data":""}`, `[1]`, string(encodeRaw(messages[5]))}
	for format, want := range map[string][]string{
		"jsonl":      {"application/x-ndjson", strings.Join(values, "\n") + "\n", "1\n2\n", "1\n", "2\n", "1\n"},
		"json_array": {"application/json", "[" + strings.Join(values, ",") + "]", "[1,2]", "[1]", "[2]", "[1]"},
	} {
		rec := receive(t, func(n int, w http.ResponseWriter, _ *http.Request) {
			if n == 2 || n == 3 || n == 5 {
				w.WriteHeader(http.StatusBadRequest)
			}
		})
		s := openHTTP(t, rec.URL, `, "format": "`+format+`"`, ignore)
		if err := deliver(t.Context(), s, messages); err != nil {
			t.Fatal(err)
		}
		if refused, ok := errors.AsType[*RefusedError](deliver(t.Context(), s, makeMessages("1", "2"))); !ok || refused.Messages != 1 {
			t.Errorf("%s: deliver returned %v, want one refused message", format, refused)
		}
		if got := append([]string{rec.requests[0].Header.Get("Content-Type")}, rec.bodies...); !slices.Equal(got, want) {
			t.Errorf("%s: the receiver got %q, want %q", format, got, want)
		}
	}
}

// The budget counts a copy of what is being sent, so a small request must not hold a large buffer.
func TestSmallBatchGetsNoLargeBuffer(t *testing.T) {
	const large = 4 << 20
	for range 10 { // a pool may drop a buffer
		buffer, pool := takeBodyBuffer([]Message{{Data: make([]byte, large)}})
		*buffer = slices.Grow(*buffer, large)
		pool.Put(buffer)
		if got, _ := takeBodyBuffer([]Message{{Data: []byte("a gap")}}); cap(*got) >= large {
			t.Fatalf("want a small buffer, got %d bytes", cap(*got))
		}
	}
}
