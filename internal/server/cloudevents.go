package server

import (
	"encoding/json"
	"fmt"
	"mime"
	"net/http"
	"strings"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/text"
)

// The formats of CloudEvents that a body may have. What is of any other type is data.
const (
	typeEvent = "application/cloudevents+json"
	typeBatch = "application/cloudevents-batch+json"
)

func mediaType(r *http.Request) string {
	format, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if err != nil {
		return ""
	}
	return format
}

// submitted is an event that is to be published, or why it can't be.
type submitted struct {
	events.Event
	err error
}

// parse reads the events of a body: one CloudEvent or a batch of them, or data, of which headers that begin with ce-
// say the rest. In a batch each is good or not by itself.
func parse(format string, header http.Header, body []byte) ([]submitted, error) {
	if strings.HasSuffix(format, "json") {
		var err error
		if body, err = text.UTF8(body); err != nil {
			return nil, badRequest("read the event: the body %v", err)
		}
	}
	switch {
	case format == typeEvent:
		e, err := events.ReadJSON(body)
		if err != nil {
			return nil, badRequest("read the CloudEvent: %v", err)
		}
		return []submitted{{e, nil}}, nil
	case format == typeBatch:
		var all []json.RawMessage
		if err := json.Unmarshal(body, &all); err != nil {
			return nil, badRequest("read the batch: it is no JSON array: %v", err)
		}
		batch := make([]submitted, len(all))
		for i, one := range all {
			e, err := events.ReadJSON(one)
			if err != nil {
				err = fmt.Errorf("read event %d of the batch: %w: %w", i+1, events.ErrInvalid, err)
			}
			batch[i] = submitted{e, err}
		}
		return batch, nil
	case strings.HasPrefix(format, "application/cloudevents"):
		return nil, problem{http.StatusUnsupportedMediaType, fmt.Sprintf("%s is not understood; send %s or %s, or data of any other type", format, typeEvent, typeBatch)}
	case format == "application/x-www-form-urlencoded" || format == "multipart/form-data":
		// That is what curl and browsers say when nobody has told them the type.
		return nil, problem{http.StatusUnsupportedMediaType, format + " is what forms send; say what the data is: with curl, -H 'Content-Type: application/json'"}
	case strings.HasSuffix(format, "json") && !json.Valid(body) && (len(body) > 0 || header.Get("ce-specversion") == ""):
		return nil, badRequest("read the event: its Content-Type is %s, but the body is not JSON", format)
	}
	e, err := events.ReadHeaders(header, body)
	if err != nil {
		return nil, badRequest("read the event's headers: %v", err)
	}
	return []submitted{{e, nil}}, nil
}
