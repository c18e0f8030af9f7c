package websocket

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
)

// A resume counts only if the captured values show it. Each script has the messages of two connections: x=id is a
// greeting with a session, and anything else is data with that position. "MOVE" puts a change of holder between them.
func TestResumeNeedsEvidence(t *testing.T) {
	const control = `, "control": [{"when": "data.session != nil && resume.session != nil && data.session != resume.session", "do": "fatal"}]`
	for name, test := range map[string]struct{ script, fields, want string }{
		"the same session":             {script: "x=a 1 2 | x=a 3", want: "1 2 3"},
		"no greeting":                  {script: "x=a 1 2 | 3", want: "1 2 3"},
		"a new session":                {script: "x=a 1 2 | x=b 3", want: "1 2 gap 3"},
		"a new numbered session":       {script: "x=17 1 | x=18 2", want: "1 gap 2"},
		"a new session after a move":   {script: "x=17 1 MOVE x=18 2", want: "1 gap 2"},
		"a new session after data":     {script: "x=a 1 2 | 3 x=b 4", want: "1 2 3 gap 4"},
		"a restart":                    {script: "5 6 | 1", want: "5 6 gap 1"},
		"a jump":                       {script: "x=a 1 2 | x=a 9", want: "1 2 gap 9"},
		"a jump after a move":          {script: "1 2 MOVE 9", want: "1 2 gap 9"},
		"a replay":                     {script: "1 2 | 2 3", want: "1 2 2 3"},
		"sparse positions":             {script: "10 25 MOVE 90", want: "10 25 90"},
		"a rewound time":               {script: "1700000010 1700000020 | 1700000015", want: "1700000010 1700000020 1700000015"},
		"no order":                     {script: "mq cx | zd", want: "mq cx gap zd"},
		"no order in the same session": {script: "x=a mq cx | x=a zd", want: "mq cx zd"},
		"control sees the old value":   {script: "x=a 1 | x=b", fields: control, want: "1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first, second, moves := strings.Cut(test.script, " MOVE ")
			if !moves {
				first, second, _ = strings.Cut(test.script, " | ")
			}
			var connections atomic.Int32
			url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
				isFirst := connections.Add(1) == 1
				for word := range strings.FieldsSeq(map[bool]string{true: first, false: second}[isFirst]) {
					session, greets := strings.CutPrefix(word, "x=")
					_ = conn.WriteJSON(map[bool]map[string]string{true: {"session": session}, false: {"at": word}}[greets])
				}
				if moves || !isFirst {
					_ = readUntilClosed(conn)
				}
			})
			url += "&at=${resume.at ?? ''}"
			fields := `, "resume": {"capture": {"session": "data.session", "at": "data.at"}}, "filter": "data.at != nil", "transform": "data.at",
				"reconnect": {"initial": "100ms"}` + test.fields
			s := newStateFixture(t)
			h := launch(t, setup{url: url, fields: fields, batcher: s.batcher, claim: s.claim("n1", cluster.ChangeNew, time.Time{})})
			var got []string
			for range strings.FieldsSeq(test.want) {
				if moves && len(got) == len(strings.Fields(first))-strings.Count(first, "x=") {
					h.stop(cluster.ErrMoving)
					_ = h.awaitExit()
					h = launch(t, setup{url: url, fields: fields, batcher: s.batcher, claim: s.claim("n2", cluster.ChangeHandOff, time.Now())})
				}
				data, isData := h.nextEvent()["data"].(string)
				got = append(got, map[bool]string{true: data, false: "gap"}[isData])
				if !strings.HasPrefix(test.want, strings.Join(got, " ")) {
					t.Fatalf("the sink got %s, want %s", strings.Join(got, " "), test.want)
				}
			}
			if test.fields == control && !cluster.IsPermanent(h.awaitExit()) {
				t.Error("the control rule did not match")
			}
		})
	}
}

// A connection that replaces an open one has no gap, unless it greets with another session.
func TestOverlappingConnectionWithANewSession(t *testing.T) {
	t.Parallel()
	var connections atomic.Int32
	url := serveWebsocket(t, func(conn *websocket.Conn, r *http.Request) {
		n := connections.Add(1)
		writeTexts(conn, fmt.Sprintf(`{"session": "s%d"}`, max(n, 2)), fmt.Sprintf(`{"at": %d}`, n*10))
		if n < 3 {
			writeTexts(conn, fmt.Sprintf(`{"next": "ws://%s/?n=%d"}`, r.Host, n))
		}
		_ = readUntilClosed(conn)
	})
	s := newStateFixture(t)
	h := launch(t, setup{url: url, batcher: s.batcher, claim: s.claim("n1", cluster.ChangeNew, time.Time{}), fields: `,
		"resume": {"capture": {"session": "data.session", "url": "data.next"}, "url": "${resume.url}"},
		"control": [{"when": "data.next != nil", "do": "reconnect"}], "filter": "data.at != nil", "id": "data.at"`})
	for _, want := range []string{"10", "20", "gap-", "30"} {
		if e := h.nextEvent(); !strings.HasPrefix(fmt.Sprint(e["id"]), want) {
			t.Fatalf("the sink got %v, want %s", e, want)
		}
	}
}
