package eventlog

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/base/scan"
)

// coreAttributes are the attribute names that CloudEvents defines. No extension can use them.
var coreAttributes = []string{"specversion", "id", "type", "source", "subject", "time", "dataschema", "datacontenttype"}

// The members of the JSON format that hold the data. An event has at most one of them.
const (
	memberData   = "data"
	memberBase64 = "data_base64"
)

// ReadJSON parses an event in the JSON format of CloudEvents 1.0 (structured mode). An error lists the problems, and
// the returned event has all the valid parts.
func ReadJSON(body []byte) (events.Event, error) {
	var e events.Event
	var syntax *json.SyntaxError
	members, err := scan.DecodeMembers(body)
	switch {
	case errors.As(err, &syntax):
		return e, fmt.Errorf("the event is not valid JSON: %w", err)
	case err != nil: // not wrapped, because it names Go types
		return e, errors.New("the event is not a JSON object")
	}
	if version := members["specversion"]; version == nil || string(version) == "null" { // null counts as missing
		return e, errors.New(`specversion is missing; write "specversion": "1.0"`)
	}
	return e, setMembers(&e, members)
}

// ReadHeaders parses an event in the binary mode of CloudEvents: the data is unchanged, and the attributes are in
// headers that start with ce-. Errors are like those of ReadJSON.
func ReadHeaders(header map[string][]string, data []byte) (events.Event, error) {
	var e events.Event
	if len(data) > 0 {
		e.Data = data
	}
	var errs []error
	for name, values := range header {
		name = strings.ToLower(name)
		if name == "content-type" && len(values) > 0 {
			e.ContentType = values[0]
		}
		if name, ok := strings.CutPrefix(name, "ce-"); ok && len(values) > 0 {
			value := unescapeHeader(values[0])
			if !utf8.ValidString(value) {
				errs = append(errs, fmt.Errorf("ce-%s is not valid UTF-8; send UTF-8, percent-encoded", name))
				continue
			}
			errs = append(errs, setAttribute(&e, name, value))
		}
	}
	return e, joinSorted(errs)
}

// unescapeHeader decodes the value of an attribute in a header. It removes the quotes and backslashes of a quoted
// string, and then decodes percent-encoding. Some clients encode nothing, so an invalid percent sequence is left as it
// is.
func unescapeHeader(value string) string {
	if n := len(value); n > 1 && value[0] == '"' && value[n-1] == '"' {
		var b strings.Builder
		for i := 1; i < n-1; i++ {
			if value[i] == '\\' && i < n-2 {
				i++
			}
			b.WriteByte(value[i])
		}
		value = b.String()
	}
	if text, err := url.PathUnescape(value); err == nil {
		return text
	}
	return value
}

// setMembers sets the attributes and data of e from the members of an event in the JSON format.
func setMembers(e *events.Event, members map[string]json.RawMessage) error {
	var errs []error
	for name, raw := range members {
		if name != memberData && name != memberBase64 {
			errs = append(errs, setJSONAttribute(e, name, raw))
		}
	}
	return joinSorted(append(errs, setData(e, members[memberData], members[memberBase64])))
}

// setJSONAttribute sets an attribute from its JSON value. It ignores null.
func setJSONAttribute(e *events.Event, name string, raw json.RawMessage) error {
	switch raw[0] {
	case 'n':
		return nil
	case '{', '[':
		return fmt.Errorf("%s is neither a string, a number nor a boolean", name)
	case '"':
		text, ok := scan.Text(raw)
		if !ok {
			if err := json.Unmarshal(raw, &text); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
		return setAttribute(e, name, text)
	}
	if !slices.Contains(coreAttributes, name) {
		if e.Bare == nil {
			e.Bare = map[string]bool{}
		}
		e.Bare[name] = true
	}
	return setAttribute(e, name, string(raw))
}

// setData sets the data from the member data or data_base64. Either or both may be nil.
func setData(e *events.Event, data, encoded json.RawMessage) error {
	var text string
	switch {
	case data != nil && encoded != nil:
		e.Data = data
		return errors.New("the event has both data and data_base64; keep one")
	case encoded != nil:
		if json.Unmarshal(encoded, &text) != nil {
			return errors.New("data_base64 is not a string")
		}
		decoded, err := base64.StdEncoding.DecodeString(text)
		if err != nil {
			return fmt.Errorf("data_base64 is not valid base64: %w", err)
		}
		e.Data = decoded
		if e.ContentType == "" {
			e.ContentType = typeBytes
		}
	case data == nil:
	case e.ContentType != "" && !cloudevent.IsJSONType(e.ContentType) && json.Unmarshal(data, &text) == nil:
		e.Data = []byte(text) // data of a non-JSON type is carried as a string
	default:
		e.Data = data
	}
	return nil
}

// maxProblems limits the problems that one error lists.
const maxProblems = 20

// joinSorted combines the non-nil errors into one, sorted by text so that the message is deterministic.
func joinSorted(errs []error) error {
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if len(errs) == 0 {
		return nil
	}
	texts := make([]string, len(errs))
	for i, err := range errs {
		texts[i] = err.Error()
	}
	slices.Sort(texts)
	if more := len(texts) - maxProblems; more > 0 {
		texts = append(texts[:maxProblems], fmt.Sprintf("and %d more", more))
	}
	return errors.New(strings.Join(texts, "; "))
}

// setAttribute sets an attribute by its CloudEvents name, from its value as text. A name that CloudEvents does not
// define sets an extension.
func setAttribute(e *events.Event, name, text string) (err error) {
	switch name {
	case "specversion":
		if text != "1.0" {
			return fmt.Errorf("specversion is %q; only 1.0 is supported", text)
		}
	case "id":
		e.SetID(text)
	case "type":
		e.Type = text
	case "source":
		e.Source = text
	case "subject":
		e.Subject = text
	case "dataschema":
		e.Schema = text
	case "datacontenttype":
		e.ContentType = text
	case "time":
		e.Time, err = parseTime(text)
	default:
		if e.Extensions == nil {
			e.Extensions = map[string]string{}
		}
		e.Extensions[name] = text
	}
	return err
}

// parseTime parses an RFC 3339 time, including lower-case letters and leap seconds. A leap second becomes the first
// second of the next day.
func parseTime(text string) (time.Time, error) {
	upper := strings.ToUpper(text)
	t, err := time.Parse(time.RFC3339, upper)
	if before, after, leap := strings.Cut(upper, ":60"); err != nil && leap && strings.Count(before, ":") == 1 {
		if t, err = time.Parse(time.RFC3339, before+":59"+after); err == nil {
			if t = t.Add(time.Second); t.UTC().Truncate(24*time.Hour) != t.UTC().Truncate(time.Second) {
				err = errors.New("no leap second")
			}
		}
	}
	if err != nil {
		return time.Time{}, fmt.Errorf("time is %q; write it like 2026-11-24T08:30:00Z", text)
	}
	return t, nil
}

// OfMessage converts a message from an external log to an event. If the headers include ce-specversion, it uses the
// binary mode of CloudEvents; otherwise it unpacks an envelope, and takes any other value as the data. The event has no
// ID until AssignID sets it. OwnID holds the message's own id.
func OfMessage(topic string, at int64, header map[string][]string, value []byte) events.Event {
	fromHeaders, err := ReadHeaders(header, value)
	binary := false
	for name := range header {
		binary = binary || strings.EqualFold(name, "ce-specversion")
	}
	e := events.Event{Topic: topic, At: events.Position{Rev: at}}
	if !binary {
		decodeEvent(&e, value)
		e.OwnID = cmp.Or(fromHeaders.OwnID, e.OwnID)
		return e
	}
	fromHeaders.Topic, fromHeaders.At = e.Topic, e.At
	fromHeaders.Type, fromHeaders.Source = cmp.Or(fromHeaders.Type, topic), cmp.Or(fromHeaders.Source, defaultSource(topic))
	if err != nil {
		fromHeaders.Aside = err.Error()
	}
	return fromHeaders
}

// AssignID names an event from an external log: it sets e.ID to id, and e.At.Name to "topic/id". id must come from
// IDOf.
func AssignID(e *events.Event, id string) { e.ID, e.At.Name = id, e.Topic+"/"+id }

// TopicOf converts a name from an external log to a valid topic name. It replaces each invalid character by an
// underscore, and truncates the result to the maximum length.
func TopicOf(name string) string {
	topic := strings.Map(func(r rune) rune {
		if r >= 0x80 || !cloudevent.ValidTopic(string(r)) {
			return '_'
		}
		return r
	}, name)
	if topic == "" {
		return "_"
	}
	return topic[:min(len(topic), cloudevent.MaxTopicLen)]
}
