//go:build linux

package recorder

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"strconv"
)

func (s *Server) serveRecord(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(s.Record()) // the client may be gone
}

func serveCollect(w http.ResponseWriter, _ *http.Request) {
	runtime.GC()
	w.WriteHeader(http.StatusNoContent)
}

// serveWait responds once "held" resources have one connection each, and there have been at least "ever" connections.
func (s *Server) serveWait(w http.ResponseWriter, r *http.Request) {
	held, err := strconv.Atoi(r.FormValue("held"))
	ever, err2 := strconv.Atoi(r.FormValue("ever"))
	if err := errors.Join(err, err2); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	err = s.Wait(r.Context(), func(r Record) bool { return r.Held == held && r.Open == held && r.Ever >= ever })
	if err != nil {
		return // the client is gone
	}
	w.WriteHeader(http.StatusNoContent)
}

// Remote is the client of a recorder in another process.
type Remote struct{ Address string }

// Record returns everything seen so far.
func (r Remote) Record(ctx context.Context) (Record, error) {
	var record Record
	response, err := r.get(ctx, "/record")
	if err != nil {
		return record, err
	}
	defer response.Body.Close()
	if err := json.NewDecoder(response.Body).Decode(&record); err != nil {
		return record, fmt.Errorf("read record: %w", err)
	}
	return record, nil
}

// Wait waits until held resources have one connection each, and there have been at least ever connections in total. A
// dead connection may not have been noticed yet, so only the total proves that it was replaced.
func (r Remote) Wait(ctx context.Context, held, ever int) error {
	return r.call(ctx, fmt.Sprintf("/wait?held=%d&ever=%d", held, ever))
}

// RunGC makes the recorder run a garbage collection. With thousands of connections one takes 100 ms, which would
// distort a measurement.
func (r Remote) RunGC(ctx context.Context) error { return r.call(ctx, "/collect") }

func (r Remote) call(ctx context.Context, path string) error {
	response, err := r.get(ctx, path)
	if err != nil {
		return err
	}
	return response.Body.Close()
}

func (r Remote) get(ctx context.Context, path string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+r.Address+path, nil)
	if err != nil {
		return nil, fmt.Errorf("call recorder: %w", err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, fmt.Errorf("call recorder: %w", err)
	}
	if response.StatusCode >= http.StatusBadRequest {
		response.Body.Close()
		return nil, fmt.Errorf("call recorder: %s", response.Status)
	}
	return response, nil
}
