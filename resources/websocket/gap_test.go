package websocket

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/timeouts"
)

// serveScripts plays one script on each connection, in virtual time. A script has durations to wait, JSON to send, and
// CLOSE. It also returns a channel with the query of each request.
func serveScripts(t *testing.T, scripts ...string) (dial dialFunc, queries chan string) {
	var connections atomic.Int32
	queries = make(chan string, len(scripts))
	return serveInMemory(t, func(conn *websocket.Conn, r *http.Request) {
		queries <- r.URL.RawQuery
		closed := make(chan struct{})
		go func() {
			defer close(closed)
			_ = readUntilClosed(conn)
		}()
		for step := range strings.FieldsSeq(scripts[connections.Add(1)-1]) {
			switch d, err := time.ParseDuration(step); {
			case err == nil:
				time.Sleep(d)
			case step == "CLOSE":
				_ = conn.Close()
			default:
				writeTexts(conn, step)
			}
		}
		<-closed
	}), queries
}

// describeOutput returns the events so far: the member n of a message, and a gap as [from,to] with times since began.
func (h *testRun) describeOutput(began time.Time) string {
	synctest.Wait()
	formatTime := func(v any) string {
		at, err := time.Parse(time.RFC3339Nano, fmt.Sprint(v))
		if err != nil {
			return ""
		}
		return at.Sub(began).Round(precision).String()
	}
	var events []string
	for len(h.lines) > 0 {
		e := <-h.lines
		if data := e["data"].(map[string]any); e["type"] == "drm.websocket.gap" {
			events = append(events, "["+formatTime(data["from"])+","+formatTime(data["to"])+"]")
		} else {
			events = append(events, fmt.Sprint(data["n"]))
		}
	}
	return strings.Join(events, " ")
}

const (
	precision = 100 * time.Millisecond // a connection in memory takes a millisecond for each message
	// gapFields make a reconnect take exactly one second, and exclude the messages without n.
	gapFields = `, "reconnect": {"initial": "1s", "max": "1s", "jitter": "none"}, "filter": "data.n != nil"`
	cursorURL = memoryURL + "?at=${resume.at ?? ''}"
)

func TestPlaceAndTimesOfGaps(t *testing.T) {
	const (
		first     = `1s {"n":1} 4s CLOSE` // the second connection opens at 6s
		subscribe = `, "subscribe": ["a"]`
		cursor    = `, "resume": {"capture": {"at": "data.at", "session": "data.session"}, "max_age": "10s"}`
		again     = subscribe + `, "control": [{"when": "data.ended != nil", "do": "resubscribe"}], "reconnect": {"initial": "5s", "max": "5s", "jitter": "none"}`
		counted   = `1s {"n":1,"at":10} {"n":2,"at":20} 4s CLOSE`
	)
	for name, c := range map[string]struct {
		fields  string
		scripts []string
		want    string
	}{
		"until the first item": {subscribe, []string{first, `{"ack":1} 300ms {"n":2}`}, "1 [1s,6.3s] 2"},
		"a quiet feed":         {subscribe, []string{first, `{"ack":1} 9s {"n":2}`}, "1 [1s,8s] 2"},
		"a short connection":   {subscribe, []string{first, `1s CLOSE`, `{"n":2}`}, "1 [1s,8s] 2"},
		"paced subscriptions": {
			`, "subscribe": ["a", "b", "c"], "send_rate": "1/1s"`,
			[]string{first, `500ms {"n":2} 2s {"n":3} 5s {"n":4}`},
			"1 [1s,6.5s] 2 3 [1s,10s] 4",
		},
		"a new subscription": {
			subscribe + `, "control": [{"when": "data.ended != nil", "do": "resubscribe"}]`,
			[]string{`1s {"n":1} 1s {"ended":1} 2s {"n":2}`},
			"1 [1s,4s] 2",
		},
		"a second subscription that ends": {
			again, []string{`1s {"ended":1} {"n":1} 1s {"n":2} {"ended":2} {"n":3}`}, "[0s,1s] 1 2 [0s,2s] 3 [0s,3s] [0s,8s]",
		},
		"a subscription that is refused each time": {
			again, []string{`1s {"ended":1} 5100ms {"ended":1} 5100ms {"ended":1}`}, "[0s,3s] [0s,8s] [0s,13.1s] [0s,18.2s]",
		},
		"a dropped message":     {`, "transform": "{n: data.n + 0}"`, []string{`1s {"n":1} 1s {"n":"x"} 1s {"n":2}`}, "1 [1s,2s] 2"},
		"a dropped replay":      {cursor + `, "transform": "{n: data.n + 0}"`, []string{counted, `1s {"n":"x","at":30}`}, "1 2 [,7s]"},
		"a resume":              {cursor, []string{counted, `5s {"n":3,"at":90}`}, "1 2 3"},
		"an item without value": {cursor, []string{counted, `{"n":3} 1s {"n":4,"at":5}`}, "1 2 [1s,6s] 3 4"},
		"a resume of the wrong session": {
			cursor, []string{`{"session":"a"} ` + counted, `{"session":"b"} 1s CLOSE`, `{"session":"b"} {"n":3}`}, "1 2 [1s,8s] 3",
		},
		"a sparse cursor after a dead connection": {
			cursor + `, "ping": {"interval": "1h"}`, []string{`1s {"n":1,"at":10} {"n":2,"at":20} 20s CLOSE`, `{"n":3,"at":90}`}, "1 2 [1s,22s] 3",
		},
		"a counter after a dead connection": {
			cursor + `, "ping": {"interval": "1h"}`, []string{`1s {"n":1,"at":1} {"n":2,"at":2} 20s CLOSE`, `{"n":3,"at":3}`}, "1 2 3",
		},
		"a sparse cursor after a quiet time with pongs": {
			cursor + `, "ping": {"interval": "2s"}`, []string{`1s {"n":1,"at":10} {"n":2,"at":20} 20s CLOSE`, `{"n":3,"at":90}`}, "1 2 3",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, began, url := newMemoryState(t), time.Now(), memoryURL
				if strings.Contains(c.fields, "capture") {
					url = cursorURL
				}
				fields := gapFields + c.fields
				if strings.Contains(c.fields, "reconnect") {
					fields = `, "filter": "data.n != nil"` + c.fields
				}
				dial, _ := serveScripts(t, c.scripts...)
				h := launch(t, setup{url: url, dial: dial, fields: fields, batcher: s.batcher, claim: s.claim("n1", "", time.Time{})})
				time.Sleep(25 * time.Second)
				if got := h.describeOutput(began); got != c.want {
					t.Errorf("the sink got %s, want %s", got, c.want)
				}
			})
		})
	}
}

// A connection may have been dead since its last data, so that is where a planned stop begins the next gap.
func TestStopAfterSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		dial, _ := serveScripts(t, `1s {"n":1} 1s {"n":2}`)
		h := startInMemory(t, dial, "", nil)
		time.Sleep(14 * time.Second)
		h.stop(cluster.ErrMoving)
		if got := h.completeUntil().Sub(began).Round(precision); got != 2*time.Second {
			t.Errorf("the run was complete for %s, want 2s", got)
		}
	})
}

// A stop leaves the next run nothing with which it would resume, and overlook a loss.
func TestStopHidesNoGapFromTheNextRun(t *testing.T) {
	const fields = gapFields + `, "resume": {"capture": {"at": "data.at", "session": "data.session"}, "max_age": "10s", "persist_every": "100ms"}`
	for name, c := range map[string]struct {
		scripts           []string
		blockAt, stopAt   time.Duration // the sink accepts nothing from blockAt on
		wantQuery, output string        // of the next run
	}{
		"an old cursor": {
			[]string{`1s {"n":1,"at":10} {"n":2,"at":20} 2s {"n":3,"at":30} 9s {"n":4,"at":40} 1s {"n":5,"at":50}`, `{"n":9,"at":90}`},
			2 * time.Second, 14 * time.Second,
			"at=20", "[,20s] 9",
		},
		"a new session": {
			[]string{`{"session":"a"} {"n":1,"at":1} 12s CLOSE`, `{"session":"b"}`, `{"session":"b"} {"n":9}`},
			time.Hour, 14 * time.Second,
			"at=1", "[,20s] 9",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Cleanup(timeouts.Unstretch(timeouts.SinkFlush))
			synctest.Test(t, func(t *testing.T) {
				s, began := newMemoryState(t), time.Now()
				dial, queries := serveScripts(t, c.scripts...)
				stdout := func([]byte) {
					if time.Since(began) >= c.blockAt {
						time.Sleep(time.Until(began.Add(19 * time.Second)))
					}
				}
				first := launch(t, setup{url: cursorURL, dial: dial, fields: fields, stdout: stdout, batcher: s.batcher, claim: s.claim("n1", "", time.Time{})})
				time.Sleep(c.stopAt)
				first.stop(cluster.ErrChanged)
				time.Sleep(time.Until(began.Add(20 * time.Second)))
				for len(queries) > 0 {
					<-queries
				}
				next := launch(t, setup{url: cursorURL, dial: dial, fields: fields, batcher: s.batcher, claim: s.claim("n1", cluster.ChangeRenewed, first.completeUntil())})
				time.Sleep(time.Second)
				if query, got := <-queries, next.describeOutput(began); !strings.HasSuffix(query, c.wantQuery) || got != c.output {
					t.Errorf("the next run asked for %s and delivered %s; want %s and %s", query, got, c.wantQuery, c.output)
				}
			})
		})
	}
}

// The messages that a stop discards show as lost, once, unless the server resumes before them.
func TestStopReportsWhatNoResumeBringsBack(t *testing.T) {
	const fields = `, "resume": {"capture": {"at": "data.at"}, "max_age": "10s"}`
	for name, c := range map[string]struct {
		blockAt, stopAt time.Duration // the sink accepts nothing between the two
		edit, next      string        // further fields of the next run, and the script of its connection
		want            string        // the losses that the two runs show
	}{
		"a resume":                 {2 * time.Second, 5 * time.Second, "", `{"at":3}`, "0 0"},
		"a later gap":              {2 * time.Second, 5 * time.Second, "", `{"at":3} CLOSE`, "0 0"},
		"an old cursor":            {2 * time.Second, 14 * time.Second, "", `{"at":9}`, "0 2"},
		"a server that skips":      {2 * time.Second, 5 * time.Second, "", `{"at":9}`, "0 2"},
		"an edit of subscriptions": {2 * time.Second, 5 * time.Second, `, "subscribe": ["a"]`, `{"at":9}`, "0 2"},
		"no settled cursor":        {0, 5 * time.Second, "", `{"at":9}`, "4 0"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Cleanup(timeouts.Unstretch(timeouts.SinkFlush))
			synctest.Test(t, func(t *testing.T) {
				s, began := newMemoryState(t), time.Now()
				dial, _ := serveScripts(t, `1s {"at":1} {"at":2} 2s {"at":3} {"at":4}`, c.next, `{"at":99}`)
				stdout := func([]byte) {
					if time.Since(began) >= c.blockAt {
						time.Sleep(time.Until(began.Add(c.stopAt + time.Second)))
					}
				}
				first := launch(t, setup{url: cursorURL, dial: dial, fields: fields, stdout: stdout, batcher: s.batcher, claim: s.claim("n1", "", time.Time{})})
				time.Sleep(c.stopAt)
				first.stop(cluster.ErrChanged)
				time.Sleep(2 * time.Second)
				next := launch(t, setup{url: cursorURL, dial: dial, fields: fields + c.edit, batcher: s.batcher, claim: s.claim("n1", cluster.ChangeRenewed, time.Time{})})
				time.Sleep(5 * time.Second)
				if got := fmt.Sprint(first.readShownLoss(), next.readShownLoss()); got != c.want {
					t.Errorf("the runs show %s messages as lost, want %s", got, c.want)
				}
			})
		})
	}
}

// readShownLoss returns the number of lost messages in the last condition so far that has one.
func (h *testRun) readShownLoss() (lost int) {
	for len(h.conditions) > 0 {
		if m := regexp.MustCompile(`lost (\d+) messages: the resource had to stop`).FindStringSubmatch(fmt.Sprint((<-h.conditions).Err)); m != nil {
			lost, _ = strconv.Atoi(m[1])
		}
	}
	return lost
}

// Earlier releases stored no caught_up. Their "at" stands for it.
func TestRecordWithoutCaughtUp(t *testing.T) {
	for age, want := range map[time.Duration]bool{time.Second: false, time.Hour: true} {
		rs := &resumeState{spec: &resumeSpec{MaxAge: cluster.Duration(time.Minute)}, traits: map[string]trait{}}
		var found resumeRecord
		if err := json.Unmarshal(fmt.Appendf(nil, `{"at": %q, "values": {"seq": 7}}`, time.Now().Add(-age).Format(time.RFC3339)), &found); err != nil {
			t.Fatal(err)
		}
		if rs.restore(found); len(rs.values()) != 1 || rs.isOutdated() != want {
			t.Errorf("after %s: got the values %v and outdated %t, want one value and %t", age, rs.values(), rs.isOutdated(), want)
		}
	}
}
