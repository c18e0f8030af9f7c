//go:build linux && e2e

package ageing

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"
	mathrand "math/rand/v2"
	"net/http"
	"os/exec"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
)

// event is an event to publish. If id is empty, drm generates one.
type event struct {
	topic, id string
	data      payload
}

// payload is the data of an event. No two events have the same number.
type payload struct {
	Seq int `json:"seq"`
}

// client is one of drm's interfaces. publishEvent sends a new trace context each time, if the interface can.
type client interface {
	putSpec(k cluster.Key, spec string) error
	removeSpec(k cluster.Key) error
	publishEvent(e event) (duplicate bool, err error)
}

func newTraceContext() map[string]string {
	n := mathrand.Uint64()
	return map[string]string{
		"traceparent": fmt.Sprintf("00-%032x-%016x-01", n, n), "tracestate": fmt.Sprint("shop=", n), "baggage": fmt.Sprint("request=", n),
	}
}

// newCloudEvent returns the members of e as a CloudEvent, with a new trace context.
func newCloudEvent(e event) map[string]any {
	members := map[string]any{"specversion": "1.0", "source": "shop", "type": "paid", "id": e.id, "data": e.data}
	for name, value := range newTraceContext() {
		members[name] = value
	}
	return members
}

// httpClient uses the node's HTTP API.
type httpClient struct{ *stage }

func (c httpClient) callAPI(method, path, contentType, body string) (status int, err error) {
	status, answer := c.sendRequest(method, c.node.Address+"/v1/"+path, contentType, body)
	if status >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s %s: %d %s", method, path, status, bytes.TrimSpace(answer))
	}
	return status, err
}

func (c httpClient) putSpec(k cluster.Key, spec string) error {
	_, err := c.callAPI(http.MethodPut, "resources/"+k.String(), "application/json", spec)
	return err
}

func (c httpClient) removeSpec(k cluster.Key) error {
	status, err := c.callAPI(http.MethodDelete, "resources/"+k.String(), "application/json", "")
	if status == http.StatusNotFound { // the request was repeated
		return nil
	}
	return err
}

func (c httpClient) publishEvent(e event) (bool, error) {
	contentType, body := "application/cloudevents+json", c.encodeJSON(newCloudEvent(e))
	if e.id == "" {
		contentType, body = "application/json", c.encodeJSON(e.data)
	}
	status, err := c.callAPI(http.MethodPost, "events/"+e.topic, contentType, body)
	return status == http.StatusOK, err
}

// commandClient runs the command drm.
type commandClient struct{ *stage }

func (c commandClient) runCommand(input string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(c.t.Context(), c.fleet.Program, append(args, "--endpoints="+c.etcd.Endpoints()[0])...)
	var stderr bytes.Buffer
	cmd.Stdin, cmd.Stderr, cmd.Env = strings.NewReader(input), &stderr, []string{"GORACE=atexit_sleep_ms=0"}
	output, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("drm %s: %w: %s", args, err, &stderr)
	}
	return output, nil
}

func (c commandClient) putSpec(k cluster.Key, spec string) error {
	_, err := c.runCommand(spec, "put", k.String())
	return err
}

func (c commandClient) removeSpec(k cluster.Key) error {
	_, err := c.runCommand("", "remove", k.String())
	return err
}

func (c commandClient) publishEvent(e event) (bool, error) {
	output, err := c.runCommand("", "publish", e.topic, "--id="+e.id, "--data="+c.encodeJSON(e.data), "--output=json")
	return bytes.Contains(output, []byte(`"duplicate":true`)), err
}

// libraryClient uses a node of the Go library that doesn't join the cluster. It is always of the working tree.
type libraryClient struct {
	*stage
	library *drm.Node
}

func (c libraryClient) putSpec(k cluster.Key, spec string) error {
	return c.library.Put(c.t.Context(), k.Kind, k.ID, json.RawMessage(spec))
}

func (c libraryClient) removeSpec(k cluster.Key) error {
	return c.library.Remove(c.t.Context(), k.Kind, k.ID)
}

func (c libraryClient) publishEvent(e event) (bool, error) {
	own := events.Event{Topic: e.topic, Data: []byte(c.encodeJSON(e.data)), Extensions: newTraceContext()}
	own.SetID(e.id)
	receipts, err := c.library.Publish(c.t.Context(), own)
	return err == nil && receipts[0].Duplicate, err
}

// etcdClient writes keys, as etcdctl does.
type etcdClient struct{ *stage }

func (c etcdClient) putSpec(k cluster.Key, spec string) error {
	return c.fleet.Put(c.t.Context(), cluster.ResourcePath(k), spec)
}

func (c etcdClient) removeSpec(k cluster.Key) error {
	return c.fleet.Delete(c.t.Context(), cluster.ResourcePath(k))
}

func (c etcdClient) publishEvent(e event) (bool, error) {
	e.id = cmp.Or(e.id, rand.Text())
	key := prefix + eventlog.Root + e.topic + "/" + e.id
	answer, err := c.fleet.Client.Txn(c.t.Context()).If(clientv3.Compare(clientv3.CreateRevision(key), "=", 0)).
		Then(clientv3.OpPut(key, c.encodeJSON(newCloudEvent(e)))).Commit()
	return err == nil && !answer.Succeeded, err
}
