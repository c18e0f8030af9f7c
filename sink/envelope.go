package sink

import (
	"bytes"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/scan"
	"github.com/drm-cluster/drm/resources"
)

// envelope encodes messages as CloudEvents. The extensions name the claim (drmepoch), the message's number within it
// (drmseq) and the holder (drmnode). Both numbers are strings: a CloudEvents integer has 32 bits, and many JSON readers
// keep no more than 53. The attributes that consecutive messages share are encoded once.
type envelope struct {
	last           *Message
	origin, holder []byte // the attributes before and after time
}

func (e *envelope) appendEvent(b []byte, m *Message) ([]byte, error) {
	if l := e.last; l == nil || l.Source != m.Source || l.Type != m.Type || l.Subject != m.Subject || l.Epoch != m.Epoch {
		e.origin = appendAttribute(appendAttribute(e.origin[:0], `,"source":`, m.Source), `,"type":`, m.Type)
		e.origin = append(appendAttribute(e.origin, `,"subject":`, m.Subject), `,"time":"`...)
		e.holder = append(strconv.AppendInt(append(e.holder[:0], `","drmepoch":"`...), m.Epoch, 10), `","drmseq":"`...)
		e.last = m
	}
	b = appendAttribute(append(b, `{"specversion":"1.0"`...), `,"id":`, m.ID)
	b = m.Time.UTC().AppendFormat(append(b, e.origin...), time.RFC3339Nano)
	b = strconv.AppendUint(append(b, e.holder...), m.Seq, 10)
	b = appendAttribute(append(b, '"'), `,"drmnode":`, m.Node)
	return resources.CloudEvent{ContentType: m.ContentType, Data: m.Data}.AppendData(b)
}

// appendAttribute leaves an empty value out, as CloudEvents requires.
func appendAttribute(b []byte, prefix, value string) []byte {
	if value == "" {
		return b
	}
	return scan.AppendText(append(b, prefix...), value)
}

// appendEvents appends messages as CloudEvents, each in one line of JSON and followed by a byte.
func appendEvents(b []byte, batch []Message, then byte) ([]byte, error) {
	size := 0
	for _, m := range batch {
		size += len(m.Data) + 400 // as much as attributes take, most often
	}
	b = slices.Grow(b, size)
	e := envelope{origin: make([]byte, 0, 128), holder: make([]byte, 0, 48)}
	var err error
	for i := range batch {
		if b, err = e.appendEvent(b, &batch[i]); err != nil {
			return nil, err
		}
		b = append(b, then)
	}
	return b, nil
}

// What requests are made of, beside the data of messages.
const (
	contentOne   = "application/cloudevents+json; charset=utf-8"
	contentBatch = "application/cloudevents-batch+json; charset=utf-8"
)

// encode writes a message in the format of the spec, and says what that is.
func (c *common) encode(m Message) (content string, body []byte, err error) {
	if c.Format == formatCloudEvents {
		body, err = appendEvents(nil, []Message{m}, '\n')
		return contentOne, bytes.TrimSuffix(body, []byte("\n")), err
	}
	return resources.ContentOf(m.ContentType, m.Data), m.Data, nil
}

// appendLines appends a line for each message. JSON is compacted; other raw data keeps its line breaks.
func (c *common) appendLines(b []byte, batch []Message) ([]byte, error) {
	if c.Format == formatRaw {
		return appendRawLines(b, batch), nil
	}
	lines, err := appendEvents(b, batch, '\n')
	if err != nil {
		return nil, &refusal{err: err}
	}
	return lines, nil
}

func appendRawLines(to []byte, batch []Message) []byte {
	b := bytes.NewBuffer(to)
	for _, m := range batch {
		if json.Compact(b, m.Data) != nil {
			b.Write(m.Data)
		}
		b.WriteByte('\n')
	}
	return b.Bytes()
}

// fill puts the kind and the id of the resource into a name such as feed.{kind}.{id}.
func fill(name string, m Message) string {
	if !strings.Contains(name, "{") {
		return name
	}
	kind, id, _ := strings.Cut(strings.TrimPrefix(m.Source, "drm/"), "/")
	return strings.ReplaceAll(strings.ReplaceAll(name, "{kind}", kind), "{id}", id)
}

// checkFill says what is wrong with a name that fill is to complete.
func checkFill(field, name string) error {
	rest := strings.NewReplacer("{kind}", "", "{id}", "").Replace(name)
	if strings.ContainsAny(rest, "{}") {
		return resources.Wrong(field, "has braces; only {kind} and {id} may be left open")
	}
	return nil
}
