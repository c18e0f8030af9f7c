package eventlog_test

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/drm-cluster/drm/internal/eventlog"
)

// Every value is an event that can be encoded as JSON.
func FuzzEvent(f *testing.F) {
	f.Fuzz(func(t *testing.T, value []byte) {
		e := eventlog.OfMessage("orders", 1, nil, value)
		eventlog.AssignID(&e, "a")
		if e.Type == "" || e.Source == "" || e.ID != "a" {
			t.Errorf("%q is of type %q from %q with id %q", value, e.Type, e.Source, e.ID)
		}
		if encoded, err := json.Marshal(e); err != nil || !json.Valid(encoded) {
			t.Errorf("%q is encoded as %s, %v", value, encoded, err)
		}
	})
}

// A valid CloudEvent has the same type and data when it is read as a stored value.
func FuzzCloudEvent(f *testing.F) {
	f.Fuzz(func(t *testing.T, body []byte) {
		e, err := eventlog.ReadJSON(body)
		if err != nil {
			return
		}
		stored := eventlog.OfMessage("orders", 1, nil, body)
		if e.Type != "" && stored.Type != e.Type || !bytes.Equal(stored.Data, e.Data) {
			t.Errorf("%q is read as type %q with %q, and where it lies as type %q with %q", body, e.Type, e.Data, stored.Type, stored.Data)
		}
	})
}

// No header can corrupt the data or its content type.
func FuzzCloudEventHeaders(f *testing.F) {
	f.Fuzz(func(t *testing.T, name, value string) {
		e, err := eventlog.ReadHeaders(map[string][]string{"ce-" + name: {value}, "Content-Type": {"text/plain"}}, []byte("x"))
		if string(e.Data) != "x" || e.ContentType != "text/plain" && err == nil && name != "datacontenttype" {
			t.Errorf("ce-%s: %q makes of the data %q of type %q", name, value, e.Data, e.ContentType)
		}
	})
}
