package httppoll

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/control"
)

// Bodies are parsed in the spec's format.
func TestFormats(t *testing.T) {
	rig := newRig(t)
	for name, c := range map[string]struct{ body, fields, want string }{
		"lines": {"{\"id\":1}\n{\"id\":2,\"a\":1}\n", `"format": "jsonl", "id": "data.id"`, `1={"id":1} 2={"id":2,"a":1}`},
		"RSS": {
			`<?xml version="1.0"?><rss version="2.0"><channel><item><title>A &amp; B</title><guid isPermaLink="false">g1</guid></item><item><guid>g2</guid></item></channel></rss>`,
			`"format": "xml", "items": "data.rss.channel.item", "id": "data.guid", "transform": "data.title ?? 'none'"`, `g1="A & B" g2="none"`,
		},
		"Atom with one entry": {
			`<feed xmlns="http://www.w3.org/2005/Atom"><entry><id>e1</id><link href="/x"/></entry></feed>`,
			`"format": "xml", "items": "data.feed.entry", "id": "data.id", "transform": "data.link['@href']"`, `e1="/x"`,
		},
		"XML without items": {`<rss><channel/></rss>`, `"format": "xml", "items": "data.rss.channel?.item"`, ``},
		"Latin-1":           {"<?xml version=\"1.0\" encoding=\"ISO-8859-1\"?><l><i>caf\xe9</i></l>", `"format": "xml", "items": "data.l.i", "id": "data"`, `café="café"`},
	} {
		s := serve(t, respondAs("text/plain", c.body))
		h := rig.startPoller(name, s.spec(t, `, "emit": "items", `+c.fields))
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(rig.takeOutput(), " "); got != c.want {
			t.Errorf("%s: %s; want %s (%v)", name, got, c.want, rig.state(name))
		}
	}
}

// Only the content of a body counts as a change: not white space, member order, the request's cursor, or an error in
// between.
func TestOnlyTheContentChanges(t *testing.T) {
	rig := newRig(t)
	s := serve(t, nil)
	h := rig.startPoller("a", s.spec(t, `, "cursor": {"param": "index", "extract": "headers['x-index']"}, "error": "data.error"`))
	for i, c := range []struct {
		body    string
		changed bool
	}{
		{`{"a":1,"b":[1.0,2]}`, true},
		{`{"b":[1,2], "a":1}`, false},
		{`{"error":"too busy"}`, false},
		{`{"a":1,"b":[1,2]}`, false},
		{`{"a":1,"b":[2,1]}`, true},
		{`{"a":123456789012.123456789012}`, true},
		{`{"a":123456789012.123456789013}`, true},
	} {
		s.setHandler(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("X-Index", fmt.Sprint(i))
			fmt.Fprint(w, c.body)
		})
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		if got := rig.takeOutput(); len(got) == 1 != c.changed {
			t.Errorf("%s brought %q; a change: %t", c.body, got, c.changed)
		}
		if strings.Contains(c.body, "error") {
			rig.expectState("a", control.StateBackingOff, "too busy")
		}
	}
}

// A POST carries the cursor, the page token and secrets in its body.
func TestRequestBodyPlaceholders(t *testing.T) {
	for name, c := range map[string]struct{ fields, want string }{
		"a member": {`"body": "{\"size\":1}", "pagination": {"type": "cursor", "param": "start", "next": "data.next"}`, `{"size":1} {"size":1,"start":"c2"}`},
		"within another": {
			`"body": "{\"variables\":{\"after\":null}}", "pagination": {"type": "cursor", "param": "variables.after", "next": "data.next"}`,
			`{"variables":{"after":null}} {"variables":{"after":"c2"}}`,
		},
		"JSON in its place": {
			`"body": {"key": "${secret:key}", "size": 1, "page": "${page}"}, "secrets": {"key": "k1"}, "pagination": {"type": "cursor", "next": "data.next"}`,
			`{"key":"k1","size":1,"page":1} {"key":"k1","size":1,"page":2}`,
		},
		"holes": {
			`"body": "{\"key\":\"${secret:key}\",\"page\":\"${next ?? 'first'}\"}", "secrets": {"key": "k1"}, "pagination": {"type": "cursor", "next": "data.next"}`,
			`{"key":"k1","page":"first"} {"key":"k1","page":"c2"}`,
		},
	} {
		rig := newRig(t)
		var bodies []string
		s := serve(t, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			if bodies = append(bodies, string(body)); len(bodies) == 1 {
				fmt.Fprint(w, `{"l":[1],"next":"c2"}`)
				return
			}
			fmt.Fprint(w, `{"l":[2],"next":null}`)
		})
		if err := pollOnce(rig.startPoller(name, s.spec(t, `, "method": "POST", "emit": "items", "items": "data.l", "id": "data", `+c.fields))); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(bodies, " "); got != c.want {
			t.Errorf("%s: asked %s; want %s", name, got, c.want)
		}
		if got := strings.Join(rig.takeOutput(), " "); got != "1=1 2=2" {
			t.Errorf("%s: got %s", name, got)
		}
	}
}

// A query parameter may use the time, the cursor or the page, and is escaped.
func TestQuery(t *testing.T) {
	rig := newRig(t)
	s := serve(t, nil)
	h := rig.startPoller("a", s.spec(t, `, "query": {"since": "${time.Year()}&", "after": "${cursor}", "page": "${page}"}, "emit": "items", "items": "data.list", "id": "data",
		"cursor": {"extract": "data.last", "initial": "a b"}, "pagination": {"type": "page"}`))
	var asked []string
	s.setHandler(func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		if since := q.Get("since"); since != fmt.Sprintf("%d&", time.Now().Year()) {
			t.Errorf("since is %q", since)
		}
		asked = append(asked, q.Get("after")+" "+q.Get("page"))
		if q.Get("page") == "1" {
			fmt.Fprint(w, `{"list":["x"],"last":"c&d"}`)
			return
		}
		fmt.Fprint(w, `{"list":[],"last":"e"}`)
	})
	for range 2 {
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
	}
	if got := strings.Join(asked, ", "); got != "a b 1, a b 2, e 1, e 2" {
		t.Errorf("asked for %s", got)
	}
}

// The next page may be a full URL in the body, and the spec's URL may contain a key. Neither appears in errors.
func TestURLs(t *testing.T) {
	rig := newRig(t)
	var s *server
	s = serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("cursor") == "" {
			fmt.Fprintf(w, `{"l":[1],"next":"%s/l?cursor=a%%2B%%3D"}`, s.URL)
			return
		}
		fmt.Fprintf(w, `{"l":[%q]}`, r.URL.Query().Get("cursor"))
	})
	h := rig.startPoller("a", strings.Replace(s.spec(t, `, "secrets": {"key": "k/1"}, "emit": "items", "items": "data.l", "id": "data", "pagination": {"type": "link", "next": "data.next"}`),
		`/l"`, `/bot${secret:key}/l?key=${secret:key}"`, 1))
	if err := pollOnce(h); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(rig.takeOutput(), " "); got != `1=1 a+=="a+="` {
		t.Errorf("got %s", got)
	}
	if got := s.queries()[0]; got != "/botk%2F1/l?key=k%2F1" {
		t.Errorf("asked for %s", got)
	}
	s.setHandler(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNotFound) })
	if err := pollOnce(h); err != nil {
		t.Fatal(err)
	}
	if c := rig.state("a"); c.Err == nil || strings.Contains(c.Err.Error(), "k/1") || strings.Contains(c.Err.Error(), "k%2F1") {
		t.Errorf("it shows %v", c.Err)
	}
}
