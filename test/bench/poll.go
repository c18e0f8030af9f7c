//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources/httppoll"
)

const (
	// pollSpacing is the mean time between two polls of all resources together, so 10,000 resources have an interval of
	// one minute. Fewer resources get shorter intervals, which keeps the request rate constant.
	pollSpacing = 6 * time.Millisecond
	// pollSettleDelay is how long resources that start together take to reach their regular schedule.
	pollSettleDelay = 11 * time.Second
)

// pollTarget is an HTTP API whose content never changes. It runs in the benchmark's process, which is otherwise idle.
type pollTarget struct {
	mu       sync.Mutex
	arrivals []time.Time
	inFlight map[string]bool
	overlaps int // requests for a path that already had one in flight
}

func (p *pollTarget) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	p.arrivals = append(p.arrivals, time.Now())
	if p.inFlight[r.URL.Path] {
		p.overlaps++
	}
	p.inFlight[r.URL.Path] = true
	p.mu.Unlock()
	w.Header().Set("ETag", `"same"`)
	if r.Header.Get("If-None-Match") != "" {
		w.WriteHeader(http.StatusNotModified)
	} else {
		fmt.Fprint(w, "same")
	}
	p.mu.Lock()
	p.inFlight[r.URL.Path] = false
	p.mu.Unlock()
}

// countsPerSecond returns the number of requests in each of the given seconds after from.
func (p *pollTarget) countsPerSecond(from time.Time, seconds int) []int {
	p.mu.Lock()
	defer p.mu.Unlock()
	counts := make([]int, seconds)
	for _, at := range p.arrivals {
		if i := int(at.Sub(from) / time.Second); at.After(from) && i < seconds {
			counts[i]++
		}
	}
	return counts
}

// measurePolls checks that the polls of resources with the same interval are spread evenly, before and after a worker
// is killed.
func measurePolls(ctx context.Context, s *stage) (rows []row, err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("serve the polled API: %w", err)
	}
	api := &pollTarget{inFlight: map[string]bool{}}
	server := &http.Server{Handler: api}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) }) // returns on Close
	defer func() {
		err = errors.Join(err, server.Close())
		serving.Wait()
	}()
	if err := s.startNodes(ctx, nil, nil); err != nil {
		return nil, err
	}
	empty, err := s.idleRSS(ctx)
	if err != nil {
		return nil, err
	}
	interval := time.Duration(s.n) * pollSpacing
	specs := map[string]string{}
	for i := range s.n {
		k := cluster.Key{Kind: httppoll.Kind, ID: fmt.Sprintf("p%d", i)}
		specs[cluster.ResourcePath(k)] = fmt.Sprintf(
			`{"url": "http://%s/%s", "interval": %q, "host_limit": {"concurrency": 16}, "network": {"allow_http": true, "ports": [%d]}}`,
			l.Addr(), k.ID, interval, l.Addr().(*net.TCPAddr).Port)
	}
	if err := s.PutAll(ctx, specs); err != nil {
		return nil, err
	}
	if rows, err = s.measurePollSpread(ctx, api, interval, "polls at an interval of "+interval.String()); err != nil {
		return nil, err
	}
	full, err := s.idleRSS(ctx)
	if err != nil {
		return nil, err
	}
	rows = append(rows, valueRow("memory per idle poll, all of drm", s.n, float64(full-empty)/float64(s.n)/(1<<10), "KiB"))
	s.Nodes()[0].Worker.Kill()
	after, err := s.measurePollSpread(ctx, api, interval, "… after a worker was killed")
	return append(append(rows, after...), valueRow("polls of one resource that overlapped, ever", s.n, float64(api.overlaps), "").exactly(0)), err
}

// measurePollSpread waits for the schedule to settle, and measures how evenly requests arrive over whole intervals that
// total at least 20 seconds.
func (s *stage) measurePollSpread(ctx context.Context, api *pollTarget, interval time.Duration, what string) ([]row, error) {
	span := interval
	for span < 20*time.Second {
		span += interval
	}
	if err := sleep(ctx, s.b.ttl+pollSettleDelay+interval/10); err != nil {
		return nil, err
	}
	from := time.Now()
	if err := sleep(ctx, span); err != nil {
		return nil, err
	}
	counts := api.countsPerSecond(from, int(span/time.Second))
	sum, most := 0, 0
	for _, n := range counts {
		sum, most = sum+n, max(most, n)
	}
	mean, chi := float64(sum)/float64(len(counts)), 0.0
	for _, n := range counts {
		chi += (float64(n) - mean) * (float64(n) - mean) / mean
	}
	due := span.Seconds() / interval.Seconds() * float64(s.n) * float64(len(counts)) / span.Seconds()
	return []row{
		valueRow(what+": of those due", s.n, 100*float64(sum)/due, "%").atLeast(97),
		valueRow("  busiest second / mean", s.n, float64(most)/mean, "").atMost(1.3),
		valueRow("  χ² of the seconds, for each degree of freedom; 1 is pure chance", s.n, chi/float64(len(counts)-1), "").atMost(2),
	}, nil
}
