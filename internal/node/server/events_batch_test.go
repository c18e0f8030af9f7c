package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/control"
)

// batchNode takes batches. Its topic is full once it has an event, and its store fails from the event failFrom on.
type batchNode struct {
	failFrom    int
	offered     []string // the ids that the store got
	largestPart int
	log         strings.Builder
}

func (n *batchNode) publish(_ context.Context, all []events.Event, _ bool) []events.Receipt {
	n.largestPart = max(n.largestPart, len(all))
	receipts := make([]events.Receipt, len(all))
	for i, e := range all {
		n.offered, receipts[i].ID = append(n.offered, e.ID), e.ID
		if n.failFrom > 0 && len(n.offered) >= n.failFrom {
			receipts[i].Err = context.DeadlineExceeded
		}
	}
	return receipts
}

type batchResult struct {
	Error  string
	Events []receiptResponse
}

func (n *batchNode) post(t *testing.T, body string) (status int, result batchResult) {
	t.Helper()
	h := New(Options{
		Cluster: newNode().cluster(), Node: "a", Metrics: http.NotFoundHandler(), Log: slog.New(slog.NewTextHandler(&n.log, nil)),
		Control: newNode().control(control.Config{Publish: n.publish, TopicFull: func(context.Context, string) error {
			if len(n.offered) > 0 {
				return errors.New("webhooks are behind")
			}
			return nil
		}}),
	})
	request := newLocalRequest(t.Context(), http.MethodPost, "http://localhost/v1/events/orders", strings.NewReader(body))
	request.Header.Set("Content-Type", typeBatch)
	answer := httptest.NewRecorder()
	h.ServeHTTP(answer, request)
	if err := json.Unmarshal(answer.Body.Bytes(), &result); err != nil {
		t.Fatalf("the response %.300s: %v", answer.Body, err)
	}
	return answer.Code, result
}

// listEventsWithIDs returns n events, separated by commas. The id of each is its index.
func listEventsWithIDs(n int) string {
	all := make([]string, n)
	for i := range all {
		all[i] = fmt.Sprintf(`{"specversion":"1.0","id":"%d"}`, i)
	}
	return strings.Join(all, ",")
}

func TestLargeBatchIsPublishedInParts(t *testing.T) {
	var n batchNode
	status, result := n.post(t, "["+listEventsWithIDs(2500)+",0]")
	if status != http.StatusBadRequest || len(result.Events) != 2501 || len(n.offered) != 2500 || n.largestPart > batchPartEvents {
		t.Fatalf("got %d with %d receipts, and published %d, up to %d at a time; want 400, 2501, 2500 and %d",
			status, len(result.Events), len(n.offered), n.largestPart, batchPartEvents)
	}
	for i, id := range n.offered {
		if got := result.Events[i]; id != fmt.Sprint(i) || got.ID != id || got.Error != "" {
			t.Fatalf("event %d was published as %s, and has the receipt %+v", i, id, got)
		}
	}
	if last := result.Events[2500].Error; !strings.HasPrefix(result.Error, "1 of 2501 ") || !strings.Contains(last, "event 2501 of") {
		t.Errorf("got the errors %q and %q; want them to name one event, the last", result.Error, last)
	}
}

func TestEmptyBatch(t *testing.T) {
	if status, result := new(batchNode).post(t, "[]"); status != http.StatusOK || result.Events == nil || result.Error != "" {
		t.Errorf("got %d %+v; want 200 and an empty list", status, result)
	}
}

func TestBatchStopsAndLogsOnceWhenTheStoreFails(t *testing.T) {
	n := batchNode{failFrom: 1501}
	status, result := n.post(t, "["+listEventsWithIDs(5000)+"]")
	if status != http.StatusServiceUnavailable || !strings.HasPrefix(result.Error, "3500 of 5000 ") || len(n.offered) != 2000 {
		t.Fatalf("got %d %q after %d attempts; want 503 and 3500 failures after 2000", status, result.Error, len(n.offered))
	}
	if got := result.Events[1999].Error; !strings.Contains(got, "may have been published") {
		t.Errorf("an attempted event has the error %q; want an unknown outcome", got)
	}
	if got, want := result.Events[2000], (receiptResponse{ID: "2000", Error: errNotAttempted.Error()}); got != want {
		t.Errorf("got %+v; want %+v", got, want)
	}
	if lines := strings.Count(n.log.String(), "not published"); lines != 1 {
		t.Errorf("got %d lines in the log; want 1", lines)
	}
}

func TestBatchOfTooManyElementsIsRefused(t *testing.T) {
	const shortest = `{"specversion":1.0},`
	if most := maxBatchBytes / len(shortest); most > maxBatchEvents {
		t.Errorf("%d valid events fit into a batch, but the limit is %d", most, maxBatchEvents)
	}
	body := "[" + strings.Repeat("0,", maxBatchEvents) + "0]"
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	status, result := new(batchNode).post(t, body)
	runtime.ReadMemStats(&after)
	if status != http.StatusRequestEntityTooLarge || !strings.Contains(result.Error, "the limit is 420000") {
		t.Errorf("got %d %q; want 413 and the limit", status, result.Error)
	}
	if allocated := int(after.TotalAlloc - before.TotalAlloc); allocated > 10*len(body) {
		t.Errorf("refusing %d bytes allocated %d; want at most ten times as many", len(body), allocated)
	}
}
