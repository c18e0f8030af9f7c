package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/eventlog"
)

const (
	// maxBatchBytes is the maximum size of a batch of events.
	maxBatchBytes = 8 << 20
	// maxBatchEvents is above the number of valid events that fit into maxBatchBytes, at 20 bytes for the shortest.
	maxBatchEvents = 420_000
	// batchPartEvents is how many events of a batch are parsed and published at a time. Each takes kilobytes meanwhile.
	batchPartEvents = 1000
	// batchTimeout limits the writes of all parts, and leaves time for the response within writeTimeout.
	batchTimeout = 20 * time.Second
)

// errNotAttempted is the error of the events that would otherwise overtake those that etcd has failed to store.
var errNotAttempted = errors.New("not attempted after an earlier failure; retry")

// publishBatch publishes the events of a batch, and sends a receipt for each. The status is 200, or the highest status
// among the failed events.
func (s *server) publishBatch(w http.ResponseWriter, r *http.Request, body []byte) {
	elements, err := splitBatch(body)
	if err != nil {
		s.writeError(w, err)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), batchTimeout)
	defer cancel()
	response := net.Buffers{[]byte("{\n"), []byte(`  "events": [`)}
	worst, done, failed, separator := http.StatusOK, 0, 0, "\n    "
	var storeErr error
	for part := range slices.Chunk(elements, batchPartEvents) {
		var encoded []byte
		for _, receipt := range s.publishPart(ctx, r.PathValue("topic"), part, done, storeErr == nil) {
			status, result := newReceiptResponse(w.Header(), receipt)
			if receipt.Err != nil {
				worst, failed = max(worst, status), failed+1
			}
			if status == http.StatusServiceUnavailable && storeErr == nil {
				storeErr = receipt.Err
			}
			encoded, _ = scan.Append(append(encoded, separator...), result) // strings always encode
			separator = ",\n    "
		}
		response, done = append(response, encoded), done+len(part)
	}
	if storeErr != nil {
		s.Log.Warn("events not published", "topic", r.PathValue("topic"), "count", failed, "err", storeErr)
	}
	if failed > 0 {
		response[0] = fmt.Appendf(response[0], "  \"error\": \"%d of %d events were not published; see the error of each\",\n", failed, done)
	}
	response = append(response, []byte("\n  ]\n}\n"))
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(worst)
	response.WriteTo(w) //nolint:errcheck // fails only if the client is gone
}

// splitBatch returns the elements of a batch, which are slices of body. It counts them before it allocates anything.
func splitBatch(body []byte) ([]json.RawMessage, error) {
	if !scan.Valid(body) {
		return nil, badRequest("read the batch: it is not a JSON array: %v", json.Unmarshal(body, new(struct{})))
	}
	first := scan.AfterSpace(body, 0)
	if body[first] == 'n' { // null, as Go encodes an empty list
		return nil, nil
	} else if body[first] != '[' {
		return nil, badRequest("read the batch: it is not a JSON array")
	}
	count := 0
	for range scan.Parts(body, first) {
		count++
	}
	if count > maxBatchEvents {
		return nil, httpError{http.StatusRequestEntityTooLarge, fmt.Sprintf("the batch has %d elements, and the limit is %d; split it", count, maxBatchEvents)}
	}
	elements := make([]json.RawMessage, 0, count)
	for part := range scan.Parts(body, first) {
		elements = append(elements, body[part.From:part.To:part.To])
	}
	return elements, nil
}

// publishPart returns a receipt for each element of part, which begins at the index first of its batch. It publishes
// the valid events, if attempt is true.
func (s *server) publishPart(ctx context.Context, topic string, part []json.RawMessage, first int, attempt bool) []events.Receipt {
	receipts := make([]events.Receipt, len(part))
	valid := make([]events.Event, 0, len(part))
	for i, element := range part {
		e, err := eventlog.ReadJSON(element)
		e.Topic, receipts[i].ID = topic, e.ID
		switch {
		case err != nil:
			receipts[i].Err = fmt.Errorf("read event %d of the batch: %w: %w", first+i+1, events.ErrInvalid, err)
		case !attempt:
			receipts[i].Err = errNotAttempted
		default:
			valid = append(valid, e)
		}
	}
	if len(valid) == 0 {
		return receipts
	}
	published := s.publishAdmitted(ctx, valid)
	for i := range receipts {
		if receipts[i].Err == nil {
			receipts[i], published = published[0], published[1:]
		}
	}
	return receipts
}
