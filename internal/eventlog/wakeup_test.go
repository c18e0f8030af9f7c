package eventlog

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
)

// Every Subscription gets a lone event at once, and those that follow within wakeInterval together.
func TestBusyLogWakesItsSubscriptionsTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, began := Open(nil, Options{}), time.Now()
		reads := make([][]string, 2)
		for i := range reads {
			sub := l.Subscribe([]string{"orders"}, events.Position{})
			go func() {
				for found, err := sub.Next(t.Context(), 100); err == nil; found, err = sub.Next(t.Context(), 100) {
					reads[i] = append(reads[i], fmt.Sprint(len(found), " after ", time.Since(began)))
				}
			}()
		}
		for i, pause := range []time.Duration{time.Millisecond, time.Millisecond, time.Millisecond, time.Second, time.Second} {
			synctest.Wait()
			rev := int64(i + 1)
			l.applyBatch(cluster.Batch{Rev: rev, Records: []cluster.Record{{Path: fmt.Sprint(Root, "orders/", i), Value: []byte("1"), Rev: rev, Created: rev}}})
			time.Sleep(pause)
		}
		synctest.Wait()
		for _, got := range reads {
			if want := []string{"1 after 0s", "3 after 20ms", "1 after 1.003s"}; !slices.Equal(got, want) {
				t.Errorf("a Subscription has read %q; want %q", got, want)
			}
		}
	})
}
