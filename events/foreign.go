package events

import (
	"cmp"
	"strings"
)

// Of makes an event of a value that lies in another log than the cluster's own, by the rules that hold there: an
// envelope is opened, other JSON is itself the data, and so is what is none. The topic and the ID must be of TopicOf
// and IDOf.
//
// Deprecated: Use OfMessage, then Event.Call.
func Of(topic, id string, at int64, value []byte) Event {
	e := Event{Topic: topic, ID: id, At: Position{Rev: at, Name: topic + "/" + id}}
	e.decode(value)
	return e
}

// OfMessage makes an event of a message that lies in another log: by its headers, if they have a ce-specversion (the
// binary mode of CloudEvents), else as Of does. Call gives it its ID, for which OwnID has what the message says.
func OfMessage(topic string, at int64, header map[string][]string, value []byte) Event {
	said, err := ReadHeaders(header, value)
	binary := false
	for name := range header {
		binary = binary || strings.EqualFold(name, "ce-specversion")
	}
	e := Event{Topic: topic, At: Position{Rev: at}}
	if !binary {
		e.decode(value)
		e.OwnID = cmp.Or(said.OwnID, e.OwnID)
		return e
	}
	said.Topic, said.At = e.Topic, e.At
	said.Type, said.Source = cmp.Or(said.Type, topic), cmp.Or(said.Source, sourceOf(topic))
	if err != nil {
		said.Aside = err.Error()
	}
	return said
}

// Call gives an event of another log its ID, which must be of IDOf.
func (e *Event) Call(id string) { e.ID, e.At.Name = id, e.Topic+"/"+id }

// TopicOf returns what a topic is called that another log calls so: the same, with an underscore for each byte that
// names of topics don't have, and cut off where they end.
func TopicOf(name string) string {
	topic := strings.Map(func(r rune) rune {
		if r >= 0x80 || !validTopic(string(r)) {
			return '_'
		}
		return r
	}, name)
	if topic == "" {
		return "_"
	}
	return topic[:min(len(topic), maxTopic)]
}
