package websocket

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
)

// hangUpDelay lets a handshake complete, which fails on a connection in memory that is closed already.
const hangUpDelay = 10 * time.Millisecond

// answer ends an attempt with an HTTP status, with a close code, or for 0 by hanging up after the upgrade.
func answer(t *testing.T, how int, w http.ResponseWriter, r *http.Request) {
	if how > 0 && how < websocket.CloseNormalClosure {
		w.WriteHeader(how)
		return
	}
	upgradeHandler(t, func(conn *websocket.Conn, _ *http.Request) {
		if time.Sleep(hangUpDelay); how > 0 {
			_ = conn.WriteMessage(websocket.CloseMessage, websocket.FormatCloseMessage(how, ""))
			_ = readUntilClosed(conn)
		}
	})(w, r)
}

// runCounter runs a resource for 20 minutes against a server that sends 1 and 2, and hangs up. It then answers in the
// given way while fails is true, and otherwise sends 3 for the cursor 2, and 9 without one. The result is the output,
// with "gap" for each gap.
func runCounter(t *testing.T, url, resume string, how int, fails func(since time.Duration, cursor string) bool) string {
	s, began := newMemoryState(t), time.Now()
	var hasBegun atomic.Bool
	dial := serveHandlerInMemory(t, func(w http.ResponseWriter, r *http.Request) {
		isFirst, cursor := !hasBegun.Swap(true), r.FormValue("at")
		if !isFirst && fails(time.Since(began), cursor) {
			answer(t, how, w, r)
			return
		}
		upgradeHandler(t, func(conn *websocket.Conn, _ *http.Request) {
			if isFirst {
				writeTexts(conn, `{"n":1}`, `{"n":2}`)
				time.Sleep(hangUpDelay)
				return
			}
			writeTexts(conn, map[string]string{"2": `{"n":3}`, "": `{"n":9}`}[cursor])
			_ = readUntilClosed(conn)
		})(w, r)
	})
	h := launch(t, setup{url: url, dial: dial, batcher: s.batcher, claim: s.claim("n1", "", time.Time{}), fields: `,
		"reconnect": {"max": "10s", "on_auth_failure": "20s"}, "resume": {"capture": {"at": "data.n"}` + resume + `}`})
	time.Sleep(20 * time.Minute)
	events := strings.Fields(h.describeOutput(began))
	for i, e := range events {
		if strings.HasPrefix(e, "[") {
			events[i] = "gap"
		}
	}
	return strings.Join(events, " ")
}

// No outage costs the cursor or causes a gap, however it looks, and in whichever pause between two attempts it ends.
func TestOutageKeepsTheCursor(t *testing.T) {
	for place, c := range map[string]struct{ url, resume string }{
		"url": {cursorURL, ""}, "resume.url": {memoryURL, `, "url": "` + memoryURL + `?at=${resume.at}"`},
	} {
		for _, how := range []int{0, 400, 401, 403, 404, 429, 500, 502, 503, 1000, 1001, 1005, 1008, 1011, 1012, 1013, 4401} {
			t.Run(fmt.Sprint(place, " ", how), func(t *testing.T) {
				for lasts := 5 * time.Minute; lasts < 6*time.Minute; lasts += 15 * time.Second {
					synctest.Test(t, func(t *testing.T) {
						var lastFailure atomic.Int64
						got := runCounter(t, c.url, c.resume, how, func(since time.Duration, _ string) bool {
							fails := since < max(lasts, time.Duration(lastFailure.Load())+5*hangUpDelay)
							lastFailure.Store(int64(since))
							return fails
						})
						if want := "1 2 3"; got != want {
							t.Errorf("after %s, the sink got %s, want %s", lasts, got, want)
						}
					})
				}
			})
		}
	}
}

// A server that objects only to the cursor ends the session, unless its answer means "try later".
func TestOnlyRefusalsEndASession(t *testing.T) {
	for want, ways := range map[string][]int{
		"1 2 gap 9": {0, 400, 401, 404, 410, 500, 1000, 1001, 1005, 1008, 1011, 4000}, "1 2": {429, 502, 503, 1012, 1013},
	} {
		for _, how := range ways {
			t.Run(strconv.Itoa(how), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					if got := runCounter(t, cursorURL, "", how, func(_ time.Duration, cursor string) bool { return cursor != "" }); got != want {
						t.Errorf("the sink got %s, want %s", got, want)
					}
				})
			})
		}
	}
}

// Refusals end no session that is younger than max_age.
func TestYoungSessionOutlastsRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fails := func(since time.Duration, cursor string) bool { return cursor != "" && since < 10*time.Minute }
		if got, want := runCounter(t, cursorURL, `, "max_age": "1h"`, 4000, fails), "1 2 3"; got != want {
			t.Errorf("the sink got %s, want %s", got, want)
		}
	})
}

// A cursor is offered whatever its age. If it is a time, the server may have skipped messages unnoticed, so there is a
// gap, although a connection without the cursor was just up to date.
func TestOldSparseCursorIsOfferedWithAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, began := newMemoryState(t), time.Now()
		const hangUp = " 100ms CLOSE"
		dial, queries := serveScripts(t, `{"n":1,"at":10} {"n":2,"at":20}`+hangUp, hangUp, hangUp, hangUp, hangUp, `{"n":3,"at":90}`)
		h := launch(t, setup{
			url: cursorURL, dial: dial, batcher: s.batcher, claim: s.claim("n1", cluster.ChangeNew, time.Time{}),
			fields: gapFields + `, "resume": {"capture": {"at": "data.at"}, "max_age": "2s"}`,
		})
		time.Sleep(time.Minute)
		var asked []string
		for len(queries) > 0 {
			asked = append(asked, <-queries)
		}
		if got, want := fmt.Sprintf("%s %s", asked, h.describeOutput(began)), "[at= at=20 at=20 at=20 at= at=20] 1 2 [0s,4.5s] 3"; got != want {
			t.Errorf("got the requests and the output %s, want %s", got, want)
		}
	})
}
