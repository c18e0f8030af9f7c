package polling

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// Validators are sent back unchanged, even weak, unquoted or implausible ones, unless they are too long. A 304 means
// unchanged, regardless of any bytes after it and of success_status.
func TestValidators(t *testing.T) {
	for name, test := range map[string]struct {
		sent, back Validators
	}{
		"strong":                {Validators{ETag: `"v1"`}, Validators{ETag: `"v1"`}},
		"weak":                  {Validators{ETag: `W/"v1"`}, Validators{ETag: `W/"v1"`}},
		"without quotes":        {Validators{ETag: `v1`}, Validators{ETag: `v1`}},
		"8 KB":                  {Validators{ETag: `"` + strings.Repeat("x", 8<<10) + `"`}, Validators{}},
		"none":                  {},
		"a clock in the future": {Validators{LastModified: "Fri, 31 Dec 2100 23:59:59 GMT"}, Validators{LastModified: "Fri, 31 Dec 2100 23:59:59 GMT"}},
		"no date at all":        {Validators{LastModified: "yesterday"}, Validators{LastModified: "yesterday"}},
	} {
		s := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("If-None-Match")+r.Header.Get("If-Modified-Since") != "" {
				respondRaw(t, w, "HTTP/1.1 304 Not Modified\r\nContent-Length: 4\r\n\r\nbody")
				return
			}
			for header, value := range map[string]string{"ETag": test.sent.ETag, "Last-Modified": test.sent.LastModified} {
				if value != "" {
					w.Header().Set(header, value)
				}
			}
			fmt.Fprint(w, "new")
		})
		p, results := open(t, s.URL, `, "success_status": ["200"]`)
		first, err := p.Fetch(t.Context(), Request{URL: s.URL})
		if err != nil || string(first.Body) != "new" || first.Unchanged || first.Validators != test.back {
			t.Errorf("%s: %+v, %v", name, first, err)
			continue
		}
		second, err := p.Fetch(t.Context(), Request{URL: s.URL, Validators: first.Validators})
		if err != nil || second.Unchanged != (test.back != Validators{}) {
			t.Errorf("%s: %+v, %v", name, second, err)
		}
		if h := s.lastHeader(); h.Get("If-None-Match") != test.back.ETag || h.Get("If-Modified-Since") != test.back.LastModified || h.Get("drm-fence") != "41" {
			t.Errorf("%s: the second request had %v", name, h)
		}
		if results()["http_poll 2xx"]+results()["http_poll 304"] != 2 {
			t.Errorf("%s: counted %v", name, results())
		}
	}
}

// respondRaw writes exactly these bytes and closes the connection.
func respondRaw(t *testing.T, w http.ResponseWriter, answer string) {
	conn, _, err := w.(http.Hijacker).Hijack()
	if err == nil {
		_, err = conn.Write([]byte(answer))
		err = errors.Join(err, conn.Close())
	}
	if err != nil {
		t.Error(err)
	}
}

// With conditional disabled, no validators are sent.
func TestUnconditional(t *testing.T) {
	s := serve(t, func(http.ResponseWriter, *http.Request) {})
	p, _ := open(t, s.URL, `, "conditional": false`)
	if _, err := p.Fetch(t.Context(), Request{URL: s.URL, ETag: "a", LastModified: "b"}); err != nil {
		t.Fatal(err)
	}
	if h := s.lastHeader(); h.Get("If-None-Match")+h.Get("If-Modified-Since") != "" {
		t.Errorf("%v", h)
	}
}

// The spec can set User-Agent and Content-Type. They default to drm's, and to JSON for a JSON body.
func TestDefaultHeaders(t *testing.T) {
	s := serve(t, func(http.ResponseWriter, *http.Request) {})
	for fields, want := range map[string]string{
		``: "drm/test ",
		`, "method": "POST", "body": "{\"a\": 1}"`:                                                   "drm/test application/json",
		`, "method": "POST", "body": "a=1"`:                                                          "drm/test ",
		`, "method": "POST", "body": "{}", "headers": {"user-agent": "mine", "content-type": "x/y"}`: "mine x/y",
	} {
		p, _ := open(t, s.URL, fields)
		if _, err := p.Fetch(t.Context(), Request{URL: s.URL, Body: []byte(p.spec.Body)}); err != nil {
			t.Fatal(err)
		}
		if got := s.lastHeader().Get("User-Agent") + " " + s.lastHeader().Get("Content-Type"); got != want {
			t.Errorf("%s: sent %s; want %s", fields, got, want)
		}
	}
}

// A body is read completely or fails, and never beyond max_body after decompression.
func TestBodies(t *testing.T) {
	var bomb, small bytes.Buffer
	z := gzip.NewWriter(&bomb)
	_, err := z.Write(make([]byte, 8<<20))
	if err := errors.Join(err, z.Close()); err != nil {
		t.Fatal(err)
	}
	send := func(encoding string, body []byte) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Encoding", encoding)
			_, _ = w.Write(body)
		}
	}
	z.Reset(&small)
	_, err = z.Write([]byte("hello"))
	if err := errors.Join(err, z.Close()); err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]struct {
		answer   http.HandlerFunc
		wantText string // the expected error; empty if the body is hello or empty
	}{
		"plain":        {send("", []byte("hello")), ""},
		"compressed":   {send("gzip", small.Bytes()), ""},
		"no coding":    {send("none", []byte("hello")), ""},
		"a list":       {send("UTF-8, GZIP", small.Bytes()), ""},
		"a long list":  {send("gzip,gzip,gzip,gzip", nil), "more than 3"},
		"zlib":         {send("deflate", []byte("\x78\x9c\xcb\x48\xcd\xc9\xc9\x07\x00\x06\x2c\x02\x15")), ""},
		"bare deflate": {send("deflate", []byte("\xcb\x48\xcd\xc9\xc9\x07\x00")), ""},
		"nothing":      {send("gzip", nil), ""},
		"too large":    {send("", make([]byte, 1025)), "more than 1KiB; see max_body"},
		"a bomb":       {send("gzip", bomb.Bytes()), "more than 1KiB; see max_body"},
		"not gzip":     {send("gzip", []byte("hello")), "decompress"},
		"half a gzip":  {send("gzip", small.Bytes()[:small.Len()-4]), "unexpected EOF"},
		"other coding": {send("br", []byte("hello")), `unsupported Content-Encoding "br"`},
		"cut short": {func(w http.ResponseWriter, _ *http.Request) {
			respondRaw(t, w, "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhello")
		}, "unexpected EOF"},
		"cut between chunks": {func(w http.ResponseWriter, _ *http.Request) {
			respondRaw(t, w, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n")
		}, "unexpected EOF"},
		"byte by byte": {func(w http.ResponseWriter, r *http.Request) {
			for r.Context().Err() == nil {
				fmt.Fprint(w, "x")
				w.(http.Flusher).Flush()
				sleep(r.Context(), 20*time.Millisecond)
			}
		}, "within 150ms (timeout)"},
		"silent": {func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, "within 150ms (timeout)"},
	} {
		t.Run(name, func(t *testing.T) {
			s := serve(t, test.answer)
			p, results := open(t, s.URL+"/path?token=secret", `, "max_body": "1KiB", "timeout": "150ms"`)
			if !strings.Contains(test.wantText, "timeout") {
				p.spec.Timeout = decodeSpec(t, s.URL, "").Timeout // this case must not time out
			}
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			resp, err := p.Fetch(t.Context(), Request{URL: s.URL + "/path?token=secret"})
			runtime.ReadMemStats(&after)
			if bytes := after.TotalAlloc - before.TotalAlloc; bytes > 4<<20 {
				t.Errorf("it took %d bytes", bytes)
			}
			switch {
			case test.wantText == "" && (err != nil || string(resp.Body) != "hello" && name != "nothing"):
				t.Errorf("%+v, %v", resp, err)
			case test.wantText != "" && (err == nil || !strings.Contains(err.Error(), test.wantText) || strings.Contains(err.Error(), "secret")):
				t.Errorf("%v; want %s", err, test.wantText)
			case test.wantText != "" && results()["http_poll failed"] != 1:
				t.Errorf("counted %v", results())
			}
		})
	}
}

// sleep waits for d or until ctx ends.
func sleep(ctx context.Context, d time.Duration) { _ = fence.Wait(ctx, d) }

// An error status gets its own state if something other than waiting may fix it. A 304 to an unconditional request is
// an error.
func TestRefused(t *testing.T) {
	for _, test := range []struct {
		status       int
		header       http.Header
		state, count string
		asked        time.Duration
	}{
		{401, nil, control.StateAuthFailed, "4xx", 0},
		{403, nil, control.StateAuthFailed, "4xx", 0},
		{403, http.Header{"X-Ratelimit-Remaining": {"0"}, "X-Ratelimit-Reset": {"30"}}, control.StateThrottled, "4xx", 30 * time.Second},
		{429, nil, control.StateThrottled, "429", 0},
		{429, http.Header{"Retry-After": {"7"}}, control.StateThrottled, "429", 7 * time.Second},
		{503, http.Header{"Retry-After": {"7"}}, control.StateThrottled, "5xx", 7 * time.Second},
		{502, nil, control.StateBackingOff, "5xx", 0},
		{504, nil, control.StateBackingOff, "5xx", 0},
		{404, nil, control.StateBackingOff, "4xx", 0},
		{302, nil, control.StateBackingOff, "3xx", 0},
		{206, nil, control.StateBackingOff, "2xx", 0},
		{304, nil, control.StateBackingOff, "304", 0},
	} {
		s := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			maps.Copy(w.Header(), test.header)
			w.WriteHeader(test.status)
		})
		p, results := open(t, s.URL, `, "success_status": ["200", "304"]`)
		_, err := p.Fetch(t.Context(), Request{URL: s.URL})
		var why *pipeline.Failure
		if !errors.As(err, &why) || why.State != test.state || why.MinDelay != test.asked || results()["http_poll "+test.count] != 1 {
			t.Errorf("%d %v: %+v, counted %v", test.status, test.header, why, results())
		}
	}
}

// Credentials are not sent after a redirect to another origin. If that origin requires some, the error explains this,
// so that the user does not suspect the credentials.
func TestRefusedWithoutCredentials(t *testing.T) {
	elsewhere := serve(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) })
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, elsewhere.URL+"/l", http.StatusMovedPermanently)
	})
	p, _ := open(t, s.URL, `, "auth": {"type": "bearer", "token": "good"}`)
	p.spec.Network.Ports = append(p.spec.Network.Ports, elsewhere.Listener.Addr().(*net.TCPAddr).Port)
	_, err := newLoop(t.Context(), p.env, p.spec, claim("a")).Fetch(t.Context(), Request{URL: s.URL})
	if err == nil || !strings.Contains(err.Error(), elsewhere.URL+"/l: the server responded 401 Unauthorized; the request went to this other origin") || elsewhere.lastHeader().Get("Authorization") != "" {
		t.Errorf("%v", err)
	}
}

// A poll whose login hangs, the first or one after a 401, leaves its slot of host_limit to others.
func TestHangingLoginHoldsNoHostSlot(t *testing.T) {
	for answered := range int64(2) {
		var logins atomic.Int64
		hanging := make(chan struct{})
		s := serve(t, func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.URL.Path == "/refused":
				w.WriteHeader(http.StatusUnauthorized)
			case r.URL.Path == "/token" && logins.Add(1) > answered:
				close(hanging)
				<-t.Context().Done()
			}
			fmt.Fprint(w, `{"token": "mock"}`)
		})
		const one = `, "timeout": "1h", "host_limit": {"concurrency": 1}`
		l, _ := open(t, s.URL, one+fmt.Sprintf(`, "auth": {"type": "login", "url": "%s/token", "token": "data.token"}`, s.URL))
		go func() { _, _ = l.Fetch(t.Context(), Request{URL: s.URL + "/refused"}) }()
		<-hanging
		ctx, cancel := context.WithTimeout(t.Context(), long.Timeout())
		defer cancel()
		if _, err := newLoop(ctx, l.env, decodeSpec(t, s.URL, one), claim("b")).Fetch(ctx, Request{URL: s.URL}); err != nil {
			t.Errorf("want a response beside login %d, got %v", answered+1, err)
		}
	}
}

// A poll that waits for host_limit has not logged in.
func TestLoginWaitsForHostLimit(t *testing.T) {
	var logins atomic.Int64
	s := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		logins.Add(1)
		fmt.Fprint(w, `{"token": "mock"}`)
	})
	const slow = `, "interval": "1s", "host_limit": {"rate": "1/h"}` // a new node has no request in reserve
	l, _ := open(t, s.URL, slow+fmt.Sprintf(`, "auth": {"type": "login", "url": "%s/token", "token": "data.token"}`, s.URL))
	ctx, cancel := context.WithTimeout(t.Context(), long.Timeout())
	defer cancel()
	l.claim.Report = func(c cluster.Condition) {
		if c.State == control.StateBehind {
			cancel()
		}
	}
	if _, err := l.Fetch(ctx, Request{URL: s.URL}); !errors.Is(err, context.Canceled) || logins.Load() > 0 {
		t.Errorf("want a wait without a login, got %v after %d logins", err, logins.Load())
	}
}

// A login at another host takes neither a slot nor a share of the rate from the polls.
func TestLoginElsewherePrecedesHostLimit(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), long.Timeout())
	defer cancel()
	s := serve(t, func(http.ResponseWriter, *http.Request) { cancel() })
	const slow = `, "host_limit": {"rate": "1/h"}` // a new node has no request in reserve
	api := strings.Replace(s.URL, "127.0.0.1", "localhost", 1)
	l, _ := open(t, api, slow+fmt.Sprintf(`, "auth": {"type": "login", "url": "%s/token", "token": "data.token"}`, s.URL))
	if _, err := l.Fetch(ctx, Request{URL: api}); !errors.Is(ctx.Err(), context.Canceled) {
		t.Errorf("want a login before the wait, got %v", err)
	}
}
