package sink

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/base/scan"
)

// appendEvent appends m to b as one CloudEvent in JSON. The extension attributes carry the claim's epoch (drmepoch), the
// message's sequence number within the epoch (drmseq) and the holder (drmnode). Both numbers are strings, because a
// CloudEvents integer has 32 bits and many JSON parsers preserve only 53.
func appendEvent(b []byte, m *Message) ([]byte, error) {
	b = appendAttribute(append(b, `{"specversion":"1.0"`...), `,"id":`, m.ID)
	b = appendAttribute(b, `,"source":`, m.Source)
	b = appendAttribute(b, `,"type":`, m.Type)
	b = appendAttribute(b, `,"subject":`, m.Subject)
	b = m.Time.UTC().AppendFormat(append(b, `,"time":"`...), time.RFC3339Nano)
	b = strconv.AppendInt(append(b, `","drmepoch":"`...), m.Epoch, 10)
	b = strconv.AppendUint(append(b, `","drmseq":"`...), m.Seq, 10)
	b = appendAttribute(append(b, '"'), `,"drmnode":`, m.Node)
	return cloudevent.CloudEvent{ContentType: m.ContentType, Data: m.Data}.AppendData(b)
}

// appendAttribute appends prefix and the JSON-quoted value. It omits an empty value, as CloudEvents requires.
func appendAttribute(b []byte, prefix, value string) []byte {
	if value == "" {
		return b
	}
	return scan.AppendText(append(b, prefix...), value)
}

// appendEvents appends each message as a single-line JSON CloudEvent, followed by separator.
func appendEvents(b []byte, batch []Message, separator byte) ([]byte, error) {
	size := 0
	for _, m := range batch {
		size += len(m.Data) + 400 // enough for the attributes in most cases
	}
	b = slices.Grow(b, size)
	var err error
	for i := range batch {
		if b, err = appendEvent(b, &batch[i]); err != nil {
			return nil, err
		}
		b = append(b, separator)
	}
	return b, nil
}

// Content types of CloudEvents in structured mode, and of JSON Lines.
const (
	contentTypeEvent = "application/cloudevents+json; charset=utf-8"
	contentTypeBatch = "application/cloudevents-batch+json; charset=utf-8"
	contentTypeLines = "application/x-ndjson"
)

// encode returns the content type and the body of m in the spec's format.
func (c *commonSpec) encode(m Message) (content string, body []byte, err error) {
	if c.Format == formatCloudEvents {
		body, err = appendEvents(nil, []Message{m}, '\n')
		return contentTypeEvent, bytes.TrimSuffix(body, []byte("\n")), err
	}
	return cloudevent.ContentOf(m.ContentType, m.Data), encodeRaw(m), nil
}

// appendLines appends one line for each message in the spec's format.
func (c *commonSpec) appendLines(b []byte, batch []Message) ([]byte, error) {
	switch c.Format {
	case formatRaw:
		return appendRawLines(b, batch), nil
	case formatJSONLines:
		return appendValues(b, batch, '\n'), nil
	}
	lines, err := appendEvents(b, batch, '\n')
	if err != nil {
		return nil, &refusalError{err: err}
	}
	return lines, nil
}

// appendRawLines appends the data of each message and a newline. JSON is compacted; other data keeps its line breaks.
func appendRawLines(to []byte, batch []Message) []byte {
	b := bytes.NewBuffer(to)
	for _, m := range batch {
		if data := encodeRaw(m); json.Compact(b, data) != nil {
			b.Write(data)
		}
		b.WriteByte('\n')
	}
	return b.Bytes()
}

// appendValues appends the data of each message as one line of JSON, followed by separator. Data that is not JSON
// becomes an object, because log stores skip other lines: {"data": "text"}, or {"data_base64": "/w=="}.
func appendValues(b []byte, batch []Message, separator byte) []byte {
	for _, m := range batch {
		switch data := encodeRaw(m); {
		case !utf8.Valid(data):
			b = append(base64.StdEncoding.AppendEncode(append(b, `{"data_base64":"`...), data), `"}`...)
		case scan.IsCompact(data):
			b = append(b, data...)
		default:
			if compact := bytes.NewBuffer(b); json.Compact(compact, data) == nil {
				b = compact.Bytes()
			} else {
				b = append(scan.AppendText(append(b, `{"data":`...), string(data)), '}')
			}
		}
		b = append(b, separator)
	}
	return b
}
