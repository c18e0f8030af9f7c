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
	synctest.Test(t, func(t *testing.T) {
		store := newMemoryStore()
		store.memory.Put(cluster.ResourcePath(keyA), `{}`)
		store.memory.Put(cluster.ClaimPath(keyA), `{"node":"b"}`)
		_, err := New(Config{Store: store}).Restart(t.Context(), keyA)
		if err == nil || !strings.Contains(err.Error(), "may still happen") || errors.Is(err, ErrNotRestartable) {
			t.Errorf("with a frozen holder: got %v, want that the restart may still happen", err)
		}
		if request := store.value(cluster.AskPath(keyA, "restart")); request != "" {
			t.Errorf("the request %s is left", request)
		}
	})
}

func TestRestartWaitsOutAGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newMemoryStore()
		store.memory.Put(cluster.ResourcePath(keyA), `{}`)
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
		store.memory.Put(cluster.ClaimPath(keyA), `{"node":"b"}`)
		store.memory.Put(cluster.StatusPath(keyA), fmt.Sprintf(`{"node":"b","state":"done","spec_revision":%d}`, rev))
		defer time.AfterFunc(time.Second, func() { store.memory.Put(cluster.ClaimPath(keyA), `{"node":"c"}`) }).Stop()
		if result, err := New(Config{Store: store}).Retry(t.Context(), keyA); result.Retried || err == nil {
			t.Errorf("got %+v and %v, want an unconfirmed restart", result, err)
		}
	})
}
