package webhook

import "testing"

// Who has made a request makes the next one, and goes when there is none.
func TestHandsAreKept(t *testing.T) {
	h, over := newWorkerPool(), make(chan struct{}, 3)
	work := func(times int) {
		for range times {
			h.run(func() { over <- struct{}{} })
		}
		for range times {
			<-over
			h.markIdle()
		}
	}
	for _, times := range []int{3, 1, 2} {
		if work(times); h.size != 3 {
			t.Errorf("%d goroutines for %d requests at a time; want 3", h.size, times)
		}
	}
	if h.stopIdle(); h.size != 0 {
		t.Errorf("%d are left", h.size)
	}
	work(1)
	h.close()
}
