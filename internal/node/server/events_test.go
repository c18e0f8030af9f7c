package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/lease"
)

// publishNode is a node that accepts events, on a real etcd.
type publishNode struct {
	*httptest.Server
	t     *testing.T
	store *lease.Store
}

func newPublishNode(t *testing.T, flags ...string) (*publishNode, *etcdtest.Server) {
	t.Helper()
	e := etcdtest.Start(t, flags...)
	store, err := lease.Open(lease.Config{Endpoints: e.Endpoints()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	handler := New(Options{
		Cluster: newNode().cluster(), Node: "a", Metrics: http.NotFoundHandler(),
		Control: newNode().control(control.Config{Publish: eventlog.NewPublisher(store).Publish}),
		ReadTopic: func(ctx context.Context, topic string, after *events.Position, most int) (eventlog.Excerpt, error) {
			return eventlog.ReadTopic(ctx, store, topic, after, most)
		},
	})
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return &publishNode{server, t, store}, e
}

// post publishes body, and returns the status and the response. Each header has the form "name: value".
func (d *publishNode) post(topic, body string, headers ...string) (int, map[string]any) {
	d.t.Helper()
	request, err := http.NewRequestWithContext(d.t.Context(), http.MethodPost, d.URL+"/v1/events/"+topic, strings.NewReader(body))
	if err != nil {
		d.t.Fatal(err)
	}
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		request.Header.Set(name, value)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		d.t.Fatal(err)
	}
	defer response.Body.Close()
	var answer map[string]any
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
		d.t.Fatal(err)
	}
	return response.StatusCode, answer
}

// readStored returns the stored value of an event.
func (d *publishNode) readStored(path string) string {
	d.t.Helper()
	found, err := d.store.Read(d.t.Context(), "topics/"+path)
	if err != nil {
		d.t.Fatal(err)
	}
	return string(found[0].Value)
}

const (
	asJSON  = "Content-Type: application/json"
	asEvent = "Content-Type: application/cloudevents+json"
	asBatch = "Content-Type: application/cloudevents-batch+json"
)

func TestEventIsPublishedInEveryFormat(t *testing.T) {
	d, _ := newPublishNode(t)
	for id, c := range map[string]struct {
		body    string
		headers []string
		want    string // a substring of the stored value
	}{
		"plain":      {`{"n":1}`, []string{asJSON, "Idempotency-Key: plain"}, `"data":{"n":1}`},
		"binary":     {"…", []string{"Content-Type: text/plain", "ce-id: binary", "ce-type: order.paid", "ce-shard: 7", "ce-subject: caf%C3%A9"}, `"type":"order.paid","subject":"café","datacontenttype":"text/plain","shard":"7","data":"…"`},
		"structured": {`{"specversion":"1.0","id":"structured","source":"/shop","type":"t","rank":3,"data":{"n": 2}}`, []string{asEvent}, `"source":"/shop","rank":3,"data":{"n": 2}`},
		"empty":      {``, []string{asJSON, "ce-specversion: 1.0", "ce-id: empty", `ce-type: "in \"quotes\""`}, `"type":"in \"quotes\"","datacontenttype":"application/json","time"`},
		"unset":      {`{"specversion":"1.0","id":"unset","subject":null,"time":"2016-12-31t23:59:60z","correlationidofthecustomer":"v","data":null}`, []string{asEvent}, `"correlationidofthecustomer":"v","data":null,"time":"2017-01-01T00:00:00Z"`},
		"base64":     {`{"specversion":"1.0","id":"base64","data_base64":"/w=="}`, []string{asEvent}, `"datacontenttype":"application/octet-stream","data_base64":"/w=="`},
	} {
		status, answer := d.post("orders", c.body, c.headers...)
		if status != http.StatusCreated || answer["id"] != id || answer["duplicate"] != false || answer["position"] == "" {
			t.Errorf("%s: %d %v", id, status, answer)
		}
		if value := d.readStored("orders/" + id); !strings.Contains(value, c.want) {
			t.Errorf("%s is stored as %s; want %s in it", id, value, c.want)
		}
		if status, answer = d.post("orders", c.body, c.headers...); status != http.StatusOK || answer["duplicate"] != true {
			t.Errorf("%s again: %d %v", id, status, answer)
		}
	}
	status, answer := d.post("orders", `{"n":2}`, asJSON, "ce-id: plain")
	if status != http.StatusConflict || answer["error"] == nil {
		t.Errorf("another event of the same id: %d %v", status, answer)
	}
	_, first := d.post("orders", `1`, asJSON, "ce-id: a.b/c")
	if status, again := d.post("orders", `1`, asJSON, "ce-id: a.b/c"); status != http.StatusOK || again["id"] != first["id"] {
		t.Errorf("an id that not every receiver can take: %d %v after %v", status, again, first)
	}
}

func TestBatchReportsEachResult(t *testing.T) {
	d, _ := newPublishNode(t)
	status, answer := d.post("orders", `[{"specversion":"1.0","id":"a"},{"specversion":"1.0","id":"b","data":1}]`, asBatch)
	if reported, _ := answer["events"].([]any); status != http.StatusOK || len(reported) != 2 || d.readStored("orders/b") == "" {
		t.Errorf("a batch: %d %v", status, answer)
	}
	status, answer = d.post("orders", `[{"specversion":"1.0","id":"b","data":2},{"specversion":"1.0","id":"c"}]`, asBatch)
	if reported, _ := answer["events"].([]any); status != http.StatusConflict || len(reported) != 2 || d.readStored("orders/c") == "" {
		t.Errorf("a batch with a conflict: %d %v", status, answer)
	}
	status, answer = d.post("orders", `[1,{"specversion":"1.0","id":"d","time":"today"},{"specversion":"1.0","id":"e"}]`, asBatch)
	if reported := fmt.Sprint(answer["events"]); status != http.StatusBadRequest || !strings.Contains(reported, "not a JSON object") || !strings.Contains(reported, `time is "today"`) || d.readStored("orders/e") == "" {
		t.Errorf("a batch with an invalid event: %d %v", status, answer)
	}
}

func TestInvalidEventIsRefused(t *testing.T) {
	d, _ := newPublishNode(t)
	for _, c := range []struct {
		want                  int
		topic, body, wantText string
		contentType, other    string
	}{
		{400, "or%20ders", `1`, "topic", asJSON, ""},
		{400, "orders?x=1", `1`, "x", asJSON, ""},
		{400, "orders", `{`, "not JSON", asJSON, ""},
		{400, "orders", ``, "not JSON", asJSON, ""},
		{400, "orders", `{"id":"a"}`, "specversion", asEvent, ""},
		{400, "orders", `{"specversion":"0.3"}`, "only 1.0", asEvent, ""},
		{400, "orders", `{"specversion":"1.0","time":"now"}`, "write it like", asEvent, ""},
		{400, "orders", `{"specversion":"1.0","data":1,"data_base64":""}`, "both", asEvent, ""},
		{400, "orders", `{"specversion":"1.0","data_base64":"?"}`, "base64", asEvent, ""},
		{400, "orders", `{"specversion":"1.0","x":{}}`, "neither a string", asEvent, ""},
		{400, "orders", `{"specversion":"1.0","X":"1"}`, "lower-case", asEvent, ""},
		{400, "orders", `{}`, "not a JSON array", asBatch, ""},
		{400, "orders", `1`, "Idempotency-Key", "ce-id: a", "Idempotency-Key: b"},
		{413, "orders", strings.Repeat("x", eventlog.MaxBytes+1), "larger", "Content-Type: text/plain", ""},
		{413, "orders", strings.Repeat("\x00", eventlog.MaxBytes), "reference", "Content-Type: text/plain", ""},
		{415, "orders", `a=1`, "curl", "Content-Type: application/x-www-form-urlencoded", ""},
		{415, "orders", `<e/>`, "not supported", "Content-Type: application/cloudevents+xml", ""},
		{415, "orders", `1`, "gzip", asJSON, "Content-Encoding: gzip"},
	} {
		headers := []string{c.contentType}
		if c.other != "" {
			headers = append(headers, c.other)
		}
		status, answer := d.post(c.topic, c.body, headers...)
		if message := fmt.Sprint(answer["error"]); status != c.want || !strings.Contains(message, c.wantText) {
			t.Errorf("%.60s: %d %s; want %d and %q", c.body, status, message, c.want, c.wantText)
		}
	}
}

func TestFullOrUnreachableStoreIsAServerError(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	// etcd updates its size only after each batch, and a fast machine makes all these requests within one.
	d, e := newPublishNode(t, fmt.Sprint("--quota-backend-bytes=", 2<<20), "--backend-batch-limit=1")
	big := `"` + strings.Repeat("x", 900_000) + `"`
	for i := 0; ; i++ {
		status, answer := d.post("orders", big, asJSON)
		if status == http.StatusCreated && i < 10 {
			continue
		}
		if message := fmt.Sprint(answer["error"]); status != http.StatusServiceUnavailable || !strings.Contains(message, "alarm disarm") {
			t.Errorf("a full store: %d %.300s", status, message)
		}
		break
	}
	e.Stop()
	status, answer := d.post("orders", `1`, asJSON)
	if message := fmt.Sprint(answer["error"]); status != http.StatusServiceUnavailable || !strings.Contains(message, "with the same id") || answer["id"] == nil {
		t.Errorf("no store: %d %v", status, answer)
	}
}

func TestPublishAppliesBackpressure(t *testing.T) {
	begun, end := make(chan struct{}), make(chan struct{})
	server := httptest.NewServer(New(Options{
		Cluster: newNode().cluster(), Node: "a", Metrics: http.NotFoundHandler(),
		Control: newNode().control(control.Config{Publish: func(_ context.Context, es []events.Event, _ bool) []events.Receipt {
			begun <- struct{}{}
			<-end
			return make([]events.Receipt, len(es))
		}}),
	}))
	defer server.Close()
	post := func() *http.Response {
		response, err := http.Post(server.URL+"/v1/events/orders", "application/json", strings.NewReader("1"))
		if err != nil {
			t.Error(err)
			return nil
		}
		_, _ = io.Copy(io.Discard, response.Body)
		response.Body.Close()
		return response
	}
	answered := make(chan *http.Response, maxPublishing)
	for range maxPublishing {
		go func() { answered <- post() }()
		select {
		case <-begun:
		case <-time.After(long.Timeout()):
			t.Fatal("a request has not begun")
		}
	}
	if r := post(); r.StatusCode != http.StatusTooManyRequests || r.Header.Get("Retry-After") != "1" {
		t.Errorf("one too many: %d, Retry-After %q", r.StatusCode, r.Header.Get("Retry-After"))
	}
	close(end)
	for range maxPublishing {
		if r := <-answered; r.StatusCode != http.StatusCreated {
			t.Errorf("one that had begun: %d", r.StatusCode)
		}
	}
}

// get lists events, and returns the status, the response text, the event IDs and the next position.
func (d *publishNode) get(query string) (status int, message string, ids []string, next string) {
	d.t.Helper()
	request, err := http.NewRequestWithContext(d.t.Context(), http.MethodGet, d.URL+"/v1/events/"+query, nil)
	if err != nil {
		d.t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		d.t.Fatal(err)
	}
	defer response.Body.Close()
	var answer struct {
		Error string `json:"error"`
		Next  string `json:"next"`
		Items []struct {
			ID   string          `json:"id"`
			Data json.RawMessage `json:"data"`
		} `json:"items"`
	}
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
		d.t.Fatal(err)
	}
	for _, e := range answer.Items {
		ids = append(ids, e.ID+string(e.Data))
	}
	return response.StatusCode, answer.Error, ids, answer.Next
}

func TestATopicIsShown(t *testing.T) {
	d, _ := newPublishNode(t)
	for i := range 5 {
		d.post("orders", fmt.Sprint(i), asJSON, fmt.Sprintf("ce-id: e%d", i))
	}
	if status, _, ids, next := d.get("orders?limit=2"); status != http.StatusOK || fmt.Sprint(ids) != "[e33 e44]" || next != "" {
		t.Errorf("the last two: %d %v, next %q", status, ids, next)
	}
	var all []string
	for after, pages := "0", 1; after != ""; pages++ {
		_, message, ids, next := d.get("orders?limit=2&after=" + after)
		if len(ids) == 0 || pages > 3 {
			t.Fatalf("page %d: %s %v, next %q", pages, message, ids, next)
		}
		all, after = append(all, ids...), next
	}
	if fmt.Sprint(all) != "[e00 e11 e22 e33 e44]" {
		t.Errorf("all of them: %v", all)
	}
	if status, _, ids, _ := d.get("nothing"); status != http.StatusOK || ids != nil {
		t.Errorf("a topic without events: %d %v", status, ids)
	}
	for query, wantText := range map[string]string{
		"orders?limit=some": "a number or all", "orders?after=x": "write it as a position", "orders?before=1": "before", "or~ders": "its topic is",
	} {
		if status, message, _, _ := d.get(query); status != http.StatusBadRequest || !strings.Contains(message, wantText) {
			t.Errorf("%s: %d %s; want 400 and %q", query, status, message, wantText)
		}
	}
}

func TestTopicQueriesAreBounded(t *testing.T) {
	began, end := make(chan struct{}), make(chan struct{})
	h := New(Options{
		Cluster: newNode().cluster(), Control: newNode().control(control.Config{}), Node: "a", Metrics: http.NotFoundHandler(),
		ReadTopic: func(context.Context, string, *events.Position, int) (eventlog.Excerpt, error) {
			began <- struct{}{}
			<-end
			return eventlog.Excerpt{}, nil
		},
	})
	get := func() int {
		request := newLocalRequest(t.Context(), http.MethodGet, "/v1/events/orders", nil)
		request.Host = "localhost"
		answer := httptest.NewRecorder()
		h.ServeHTTP(answer, request)
		return answer.Code
	}
	var looking sync.WaitGroup
	for range maxEventLists {
		looking.Go(func() {
			if status := get(); status != http.StatusOK {
				t.Errorf("one of those that may look: %d", status)
			}
		})
		<-began
	}
	if status := get(); status != http.StatusTooManyRequests {
		t.Errorf("one more: %d", status)
	}
	close(end)
	looking.Wait()
}

func TestFullTopicIsReported(t *testing.T) {
	h := New(Options{
		Cluster: newNode().cluster(), Node: "a", Metrics: http.NotFoundHandler(),
		Control: newNode().control(control.Config{
			Publish: func(context.Context, []events.Event, bool) []events.Receipt { return []events.Receipt{{ID: "e"}} },
			TopicFull: func(_ context.Context, topic string) error {
				if topic == "full" {
					return errors.New("webhooks are behind")
				}
				return nil
			},
		}),
	})
	for topic, want := range map[string]int{"full": http.StatusTooManyRequests, "orders": http.StatusCreated} {
		request := newLocalRequest(t.Context(), http.MethodPost, "/v1/events/"+topic, strings.NewReader("1"))
		request.Host = "localhost"
		answer := httptest.NewRecorder()
		h.ServeHTTP(answer, request)
		full := want == http.StatusTooManyRequests
		if answer.Code != want || (answer.Header().Get("Retry-After") != "") != full || strings.Contains(answer.Body.String(), "webhooks are behind") != full {
			t.Errorf("%s: %d %v %s; want %d", topic, answer.Code, answer.Header(), answer.Body, want)
		}
	}
}
