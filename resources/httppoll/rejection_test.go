package httppoll

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
)

// While the sink rejects the last items, polling goes on from the cursor in memory, and the stored cursor stays. A later
// item that the sink accepts settles them.
func TestStoredCursorWaitsForRejectedItems(t *testing.T) {
	rig := newRig(t)
	source := serve(t, func(w http.ResponseWriter, r *http.Request) {
		after, _ := strconv.Atoi(r.URL.Query().Get("after"))
		fmt.Fprintf(w, `[{"id": %d}, {"id": %d}]`, after+1, after+2)
	})
	var mu sync.Mutex
	var accepted []string
	receiver := serve(t, func(w http.ResponseWriter, r *http.Request) {
		var e struct{ ID, Type string }
		if err := json.NewDecoder(r.Body).Decode(&e); err != nil || e.ID == "2" {
			http.Error(w, "no such customer", http.StatusUnprocessableEntity)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		accepted = append(accepted, e.ID)
	})
	spec := source.spec(t, `, "emit": "items", "id": "data.id", "cursor": {"param": "after", "extract": "last(data).id", "initial": "0"}`+
		fmt.Sprintf(`, "sink": {"type": "http", "url": %q}`, receiver.URL))
	poll := func(h *poller) {
		t.Helper()
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
	}
	first := rig.startPoller("a", spec)
	poll(first)
	rig.expectState("a", resources.StateSinkBlocked, "422 Unprocessable Entity: no such customer")
	first.close()

	second := rig.startPoller("a", spec)
	poll(second)
	poll(second)
	rig.expectState("a", pull.StateReady, "lost a message")
	second.close()
	if got, want := source.queries(), []string{"/l?after=0", "/l?after=0", "/l?after=2"}; !slices.Equal(got, want) {
		t.Errorf("asked for %s, want %s", got, want)
	}
	if got := strings.Join(shortenGaps(accepted), " "); got != "1 3 gap 4" {
		t.Errorf("the receiver has %s, want 1 3 gap 4", got)
	}
	if cursor := rig.startPoller("a", spec).record.Cursor; cursor != "4" {
		t.Errorf("the stored cursor is %q, want 4", cursor)
	}
}
