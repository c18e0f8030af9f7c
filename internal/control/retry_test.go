package control

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

func TestRestartThatDoesNotHappen(t *testing.T) {
	for name, test := range map[string]struct {
		reads, status, want string
		refused             bool
	}{
		"an older holder": {reads: "claim/2", want: "older version", refused: true},
		"a finished job":  {reads: FormRestart, status: `{"node":"b","state":"done","spec_revision":2}`, want: "older version", refused: true},
		"a frozen holder": {reads: FormRestart, want: "may still happen"},
	} {
		synctest.Test(t, func(t *testing.T) {
			store := newMemoryStore()
			store.memory.Put(cluster.ResourcePath(keyA), `{}`)
			store.memory.Put(cluster.NodePath("b"), `{"reads":["`+test.reads+`"]}`)
			store.memory.Put(cluster.ClaimPath(keyA), `{"node":"b"}`)
			if test.status != "" {
				store.memory.Put(cluster.StatusPath(keyA), test.status)
			}
			_, err := New(Config{Store: store}).Restart(t.Context(), keyA)
			if err == nil || !strings.Contains(err.Error(), test.want) || errors.Is(err, ErrNotRestartable) != test.refused {
				t.Errorf("%s: got %v, want %q", name, err, test.want)
			}
			if request := store.value(cluster.AskPath(keyA, "restart")); request != "" {
				t.Errorf("%s: the request %s is left", name, request)
			}
		})
	}
}

func TestRestartWaitsOutAGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newMemoryStore()
		store.memory.Put(cluster.ResourcePath(keyA), `{}`)
		store.memory.Put(cluster.NodePath("b"), `{"reads":["`+FormRestart+`"]}`)
		claim := func() int64 { return store.memory.Put(cluster.ClaimPath(keyA), `{"node":"b"}`) }
		store.memory.Put(ReportRoot+keyA.String(), fmt.Sprintf(`{"epoch":%d,"state":%q}`, claim(), StateStopping))
		defer time.AfterFunc(2*RestartTimeout, func() { claim() }).Stop()
		if _, err := New(Config{Store: store}).Restart(t.Context(), keyA); err != nil {
			t.Error(err)
		}
	})
}

// A resource that moves while it is done gets a new epoch, but has not run again.
func TestMoveDoesNotConfirmTheRestartOfAFinishedJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newMemoryStore()
		rev := store.memory.Put(cluster.ResourcePath(keyA), `{}`)
		store.memory.Put(cluster.NodePath("b"), `{"reads":["`+FormRestartDone+`"]}`)
		store.memory.Put(cluster.ClaimPath(keyA), `{"node":"b"}`)
		store.memory.Put(cluster.StatusPath(keyA), fmt.Sprintf(`{"node":"b","state":"done","spec_revision":%d}`, rev))
		defer time.AfterFunc(time.Second, func() { store.memory.Put(cluster.ClaimPath(keyA), `{"node":"c"}`) }).Stop()
		if result, err := New(Config{Store: store}).Retry(t.Context(), keyA); result.Retried || err == nil {
			t.Errorf("got %+v and %v, want an unconfirmed restart", result, err)
		}
	})
}
