package events

import (
	"encoding/json"
	"time"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/base/scan"
)

// MarshalJSON encodes the event for display, with the CloudEvents attribute names, its position and topic, and its
// extensions in a nested object.
func (e Event) MarshalJSON() ([]byte, error) {
	out := struct {
		ID          string            `json:"id"`
		OwnID       string            `json:"own_id,omitempty"`
		Topic       string            `json:"topic"`
		Position    string            `json:"position"`
		Type        string            `json:"type"`
		Source      string            `json:"source"`
		Subject     string            `json:"subject,omitempty"`
		Schema      string            `json:"dataschema,omitempty"`
		Time        time.Time         `json:"time,omitzero"`
		Extensions  map[string]string `json:"extensions,omitempty"`
		Published   time.Time         `json:"published,omitzero"`
		Aside       string            `json:"put_aside,omitempty"`
		ContentType string            `json:"datacontenttype,omitempty"`
		Data        any               `json:"data,omitempty"`
		Bytes       []byte            `json:"data_base64,omitempty"`
	}{
		e.ID, e.OwnID, e.Topic, e.At.String(), e.Type, e.Source, e.Subject, e.Schema, e.Time, e.Extensions, e.Published, e.Aside, e.ContentType, nil, nil,
	}
	if e.OwnID == e.ID {
		out.OwnID = ""
	}
	const maxDepth = 10_000 // of encoding/json; the event adds a level to its data
	switch depth, _ := scan.Measure(e.Data); {
	case len(e.Data) == 0:
	case cloudevent.IsJSONType(e.ContentType) && depth < maxDepth && json.Valid(e.Data):
		out.Data = json.RawMessage(e.Data)
	case utf8.Valid(e.Data):
		out.Data = string(e.Data)
	default:
		out.Bytes = e.Data
	}
	return json.Marshal(out)
}
