package limit

import (
	"slices"
	"testing"
	"testing/synctest"
)

// push adds a waiter for value to q and returns it.
func push(q *Queue[int], value int) *Waiter[int] {
	w := NewWaiter(value)
	q.Push(w)
	return w
}

// Waiters are granted in arrival order, whichever of them are removed in between, and none is removed twice.
func TestGrantsFollowArrivalOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue[int]
		if q.Front() != nil {
			t.Error("an empty queue has a front")
		}
		first, _, third, _, _ := push(&q, 1), push(&q, 2), push(&q, 3), push(&q, 4), push(&q, 5)
		if !q.Remove(third) || q.Remove(third) || !q.Remove(first) {
			t.Fatal("Remove must succeed exactly once for each waiter")
		}
		granted := make(chan int, q.Len())
		for w := q.Front(); w != nil; w = w.next {
			go func() {
				<-w.Ready()
				granted <- w.Value
			}()
		}
		var got []int
		for q.Len() > 0 {
			q.Grant()
			got = append(got, <-granted)
		}
		if want := []int{2, 4, 5}; !slices.Equal(got, want) {
			t.Errorf("granted %v, want %v", got, want)
		}
	})
}

// A notification is kept until it is received, does not block the sender, and leaves the waiter in the queue.
func TestNotificationsAreCoalesced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue[int]
		w := push(&q, 1)
		w.Notify()
		w.Notify()
		if n := len(w.Ready()); n != 1 || q.Front() != w {
			t.Errorf("%d notifications are pending and the front is %v, want 1 and the waiter", n, q.Front())
		}
	})
}

// A waiter that is canceled after its grant learns of the grant from Remove, and can be reused.
func TestRemoveAfterGrant(t *testing.T) {
	var q Queue[int]
	w := push(&q, 1)
	q.Grant()
	if q.Remove(w) {
		t.Error("Remove reports that a granted waiter was still queued")
	}
	q.Push(w)
	if len(w.Ready()) > 0 {
		t.Error("a reused waiter is ready because of its earlier grant")
	}
}
