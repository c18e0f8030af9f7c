package websocket

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
)

// credentialSpec has credentials in every place that can have them.
const credentialSpec = `{"url": "` + cursorURL + `&room=0a1b2c3d-1111-2222-3333-444455556666&access_token=u1", "headers": {"X-Key": "h1"},
	"auth": {"type": "bearer", "token": "a1"}, "secrets": {"s": "s1"}, "subprotocols": ["v2", "p1"],
	"handshake": [{"send": {"op": "login", "password": "l1"}}], "subscribe": [{"channel": "c1", "token": "t1"}],
	"resume": {"capture": {"at": "data.n"}}}`

// offerCursor runs a spec for a while as the given revision of its resource, and returns the cursor that it has offered.
// The server sends the texts.
func (s *memoryState) offerCursor(t *testing.T, spec string, rev int64, texts ...string) string {
	cursors := make(chan string, 1)
	dial := serveInMemory(t, func(conn *websocket.Conn, r *http.Request) {
		cursors <- r.FormValue("at")
		for range 2 {
			readJSON(t, conn)
		}
		writeTexts(conn, texts...)
		_ = readUntilClosed(conn)
	})
	claim := s.claim("n1", cluster.ChangeRenewed, time.Time{})
	claim.SpecRev = rev
	h := launch(t, setup{dial: dial, fields: spec, batcher: s.batcher, claim: claim})
	time.Sleep(5 * time.Second)
	h.stop(cluster.ErrChanged)
	_ = h.awaitExit()
	return <-cursors
}

var feedKey = cluster.Key{Kind: Kind, ID: "feed"}

// An edit of the credentials keeps the position. A resource that is put again with other ones is another account.
func TestCredentialsAreNoPartOfAPosition(t *testing.T) {
	spec := strings.Replace(credentialSpec, "X-Key", "X-Api-Key", 1) // a name that shows what it is
	for old, isCredential := range map[string]bool{
		"=u1": true, `"h1`: true, `"a1`: true, `"s1`: true, `"p1`: true, `"l1`: true, `"t1`: true, "-1111": false, `"c1`: false,
	} {
		for _, isRemoved := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				s, path := newMemoryState(t), cluster.ResourcePath(feedKey)
				s.offerCursor(t, spec, s.memory.Put(path, spec), `{"n":7}`)
				if isRemoved {
					s.memory.Delete(path)
				}
				edited := strings.Replace(spec, old, old[:len(old)-1]+"2", 1)
				if got, want := s.offerCursor(t, edited, s.memory.Put(path, edited)), isCredential && !isRemoved; (got == "7") != want {
					t.Errorf("after a change of %s, removed: %t: got the cursor %q, want it kept: %t", old, isRemoved, got, want)
				}
			})
		}
	}
}

// New credentials may be those of another account, whose server waits in silence for a position that it hasn't reached.
func TestEditedCredentialsCauseAGap(t *testing.T) {
	for edit, wantsGap := range map[string]bool{`"token": "b"}`: true, `"token": "a"}, "filter": "true"`: false} {
		synctest.Test(t, func(t *testing.T) {
			s, path := newMemoryState(t), cluster.ResourcePath(feedKey)
			dial, queries := serveScripts(t, `{"n":7}`, "")
			var output string
			for _, end := range []string{`"token": "a"}`, edit} {
				spec := `{"url": "` + cursorURL + `", "resume": {"capture": {"at": "data.n"}}, "auth": {"type": "bearer", ` + end + `}`
				claim := s.claim("n1", cluster.ChangeRenewed, time.Time{})
				claim.SpecRev = s.memory.Put(path, spec)
				h := launch(t, setup{dial: dial, fields: spec, batcher: s.batcher, claim: claim})
				time.Sleep(5 * time.Second)
				output = h.describeOutput(time.Now())
				h.stop(cluster.ErrChanged)
				_ = h.awaitExit()
			}
			if _, query := <-queries, <-queries; query != "at=7" || strings.Contains(output, "[") != wantsGap {
				t.Errorf("after %s: got the query %q and the events %q; want the cursor, and a gap: %t", edit, query, output, wantsGap)
			}
		})
	}
}

// A header that is no credential may select the account or the stream, as a parameter of the URL does.
func TestEditedHeaderEndsASession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, path := newMemoryState(t), cluster.ResourcePath(feedKey)
		spec := strings.Replace(credentialSpec, `"X-Key"`, `"X-Account"`, 1)
		s.offerCursor(t, spec, s.memory.Put(path, spec), `{"n":7}`)
		edited := strings.Replace(spec, `"h1"`, `"h2"`, 1)
		if got := s.offerCursor(t, edited, s.memory.Put(path, edited)); got != "" {
			t.Errorf("got the cursor %q, want none", got)
		}
	})
}

// A server may continue a session without a look at the token, as Socket.IO does, and a host that the server has named
// gets no token at all. The sink would then get the messages of the account from before the edit.
func TestEditedCredentialsEndASessionThatSkipsTheLogin(t *testing.T) {
	for resume, want := range map[string]string{
		`"send": {"op": "resume"}`: "bob", `"url": "${resume.url}"`: "bob", `"url": "` + memoryURL + `?at=${resume.at}"`: "resumed",
	} {
		synctest.Test(t, func(t *testing.T) {
			s, path := newMemoryState(t), cluster.ResourcePath(feedKey)
			sessions := make(chan string, 10)
			dial := serveInMemory(t, func(conn *websocket.Conn, r *http.Request) {
				if user, _ := readJSON(t, conn)["user"].(string); user != "" && r.FormValue("at") == "" {
					sessions <- user
				} else {
					sessions <- "resumed"
				}
				writeTexts(conn, `{"n":7,"url":"`+memoryURL+`?at=7"}`)
				_ = readUntilClosed(conn)
			})
			for _, user := range []string{"alice", "bob"} {
				spec := `{"url": "` + memoryURL + `", "secrets": {"s": "` + user + `"}, "subscribe": [{"user": "${secret:s}"}],
					"resume": {"capture": {"at": "data.n", "url": "data.url"}, ` + resume + `}}`
				claim := s.claim("n1", cluster.ChangeRenewed, time.Time{})
				claim.SpecRev = s.memory.Put(path, spec)
				h := launch(t, setup{dial: dial, fields: spec, batcher: s.batcher, claim: claim})
				time.Sleep(5 * time.Second)
				h.stop(cluster.ErrChanged)
				_ = h.awaitExit()
			}
			if _, got := <-sessions, <-sessions; got != want {
				t.Errorf("with %s: got the session %q after the edit, want %q", resume, got, want)
			}
		})
	}
}

// While resume.send replaces subscribe, only a new session applies an edit of that.
func TestEditedSubscriptionEndsASessionThatSkipsIt(t *testing.T) {
	r := resumeSpec{Send: make(template, 1)}
	if r.hashRequest([]byte(`{"subscribe": [{"token": "BTC"}]}`)) == r.hashRequest([]byte(`{"subscribe": [{"token": "ETH"}]}`)) {
		t.Error("got the same hash for two subscriptions, want different ones")
	}
}

// A record of 0.7 counts. It outlasts a new token although no message has come since, and 0.7 then still accepts it.
func TestRecordOfRelease07(t *testing.T) {
	const origin, originAfterEdit = "b8f6d20f70e9a42b", "c8d6d326090dfbd4" // as 0.7 computes them
	synctest.Test(t, func(t *testing.T) {
		s, path := newMemoryState(t), cluster.ResourcePath(feedKey)
		rev, record := s.memory.Put(path, credentialSpec), "state/websocket/feed/"+resumeRecordName
		s.memory.Put(record, `{"at":"1999-12-31T23:59:59Z","origin":"`+origin+`","site":"ws://feed.invalid:80","values":{"at":7},"discarded":2}`)
		expect := func(spec string, rev int64, origin string, discarded int) {
			t.Helper()
			cursor := s.offerCursor(t, spec, rev)
			found, _ := s.memory.Get(record)
			var stored resumeRecord
			if err := json.Unmarshal(found.Value, &stored); err != nil || cursor != "7" || stored.Origin != origin || stored.Discarded != discarded {
				t.Errorf("got the cursor %q and the record %s; want 7, the origin %s and %d discarded messages", cursor, found.Value, origin, discarded)
			}
		}
		expect(credentialSpec, rev, origin, 2)
		edited := strings.Replace(credentialSpec, `"a1"`, `"a2"`, 1)
		expect(edited, s.memory.Put(path, edited), originAfterEdit, 0) // the server stays silent, so a gap reports the two
	})
}
