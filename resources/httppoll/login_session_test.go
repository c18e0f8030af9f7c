package httppoll

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/logintest"
)

func TestEndedSessionIsRenewed(t *testing.T) {
	for name, refuse := range map[string]http.HandlerFunc{
		"401":      status(http.StatusUnauthorized),
		"error":    respondWith(`{"error": "session-1 has ended"}`),
		"redirect": http.RedirectHandler("/login", http.StatusFound).ServeHTTP,
	} {
		rig, s := newRig(t), serve(t, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			if r.RequestURI+" "+r.Header.Get("Proof")+" "+string(body) != `/session-2?n=2 session-2 {"t":"session-2"}` {
				refuse(w, r)
				return
			}
			fmt.Fprint(w, `{"n":1}`)
		})
		p := rig.startPoller("a", `{"url": "`+s.URL+`/${token}", "method": "POST", "query": {"n": "${split(token, '-')[1]}"},
			"headers": {"Proof": "${token}"}, "body": {"t": "${token}"}, "error": "data.error", "emit_gaps": false`+logintest.Start(t)+`}`)
		for range 2 {
			if err := pollOnce(p); err != nil || strings.Contains(fmt.Sprint(rig.state("a").Err), "session-1") {
				t.Fatalf("%s: got %v, and the status %v; want no token in it", name, err, rig.state("a").Err)
			}
		}
		if got := rig.takeOutput(); len(got) != 1 || !strings.HasSuffix(got[0], `={"n":1}`) {
			t.Errorf("%s: got %q; want the content once", name, got)
		}
	}
}

// Each token is good for one request.
func TestNewTokenChangesNoHashOfARequest(t *testing.T) {
	var spent sync.Map
	rig, s := newRig(t), serve(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"a"`)
		if _, isSpent := spent.LoadOrStore(r.RequestURI[:len("/a?t=session-1")], true); isSpent {
			w.WriteHeader(http.StatusUnauthorized)
		} else if r.Header.Get("If-None-Match") != "" {
			w.WriteHeader(http.StatusNotModified)
		}
		fmt.Fprint(w, `{"next": "same"}`)
	})
	plain := rig.startPoller("a", `{"url": "`+s.URL+`/a?t=${token}", "emit": "always"`+logintest.Start(t)+`}`)
	if err, got := errors.Join(pollOnce(plain), pollOnce(plain)), rig.takeOutput(); err != nil || len(got) != 1 {
		t.Errorf("got %q, %v; want one message, and then a conditional request", got, err)
	}
	if err := pollOnce(rig.startPoller("b", `{"url": "`+s.URL+`/b?t=${token}", "emit": "items", "items": "[data]",
		"pagination": {"type": "cursor", "next": "data.next", "param": "p"}`+logintest.Start(t)+`}`)); err != nil {
		t.Fatal(err)
	}
	rig.expectState("b", "partial", "page 2 leads back")
}

func TestEndedSessionOfAStreamIsRenewed(t *testing.T) {
	for _, contentType := range []string{"text/event-stream", "text/html"} {
		rig, s := newRig(t), serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", contentType)
			fmt.Fprint(w, "data: {\"error\": \"log in again\"}\n\n")
		})
		p := rig.startPoller("a", `{"url": "`+s.URL+`/${token}", "stream": "sse", "error": "data.error"`+logintest.Start(t)+`}`)
		err := errors.Join(pollOnce(p), pollOnce(p), pollOnce(p))
		if got, want := fmt.Sprint(s.queries()), "[/session-1 /session-2 /session-2]"; err != nil || got != want {
			t.Errorf("%s: got %s, %v; want %s", contentType, got, err, want)
		}
	}
}

func TestWhatMeansAuthFailed(t *testing.T) {
	const declared = "control marks that"
	rule := func(when string) string { return `, "control": [{"when": "` + when + `", "do": "auth_failed"}]` }
	events := func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprint(w, "event: revoked\ndata: {}\n\n")
	}
	for name, tc := range map[string]struct {
		server              http.HandlerFunc
		fields, state, text string
	}{
		"403 for a key":         {status(http.StatusForbidden), "", "auth_failed", "403"},
		"403 for a fresh token": {status(http.StatusForbidden), logintest.Start(t), "backing_off", "has not refused the account"},
		"403 beside a rule":     {status(http.StatusForbidden), rule("status == 401"), "backing_off", "control doesn't mark"},
		"a declared 403":        {status(http.StatusForbidden), rule("status == 403") + logintest.Start(t), "auth_failed", declared},
		"a declared 200":        {respondWith(`{"error": "revoked"}`), rule("data.error == 'revoked'"), "auth_failed", declared},
		"another 200":           {respondWith(`[1]`), rule("data.error == 'revoked'"), "ready", ""},
		"a declared event":      {events, rule("event == 'revoked'"), "auth_failed", declared},
	} {
		t.Run(name, func(t *testing.T) {
			rig := newRig(t)
			if err := pollOnce(rig.startPoller("a", `{"url": "`+serve(t, tc.server).URL+`"`+tc.fields+`}`)); err != nil {
				t.Fatal(err)
			}
			rig.expectState("a", tc.state, tc.text)
		})
	}
}
