package stream

import (
	"bytes"
	"errors"
	"strconv"
	"time"
	"unicode/utf8"
)

// Event is a server-sent event, or one line of a stream of lines.
type Event struct {
	ID   string // the last id that the server sent, with this event or before it
	Name string // empty if the event has no name
	Data []byte

	ownID bool // the server sent ID with this event
}

var errTooLarge = errors.New("an event is larger than max_body")

// parser splits a byte stream into events. For server-sent events it follows the WHATWG HTML standard, section 9.2.6.
type parser struct {
	sse    bool          // false: each line that is not blank is an event
	limit  int           // bytes of a line, and of the data of an event
	lastID string        // as of the last blank line
	retry  time.Duration // the server's reconnection time; 0 if it has sent none

	line    []byte // the start of a line that is not complete
	started bool   // the first line, which may have a byte order mark, is complete
	afterCR bool   // the last line ended with CR, so an LF belongs to that line
	next    Event  // the event that is being read; its Data has an LF after each line
}

// feed parses the next bytes and returns the events that they complete, also beside an error. It doesn't keep chunk.
func (p *parser) feed(chunk []byte) (events []Event, err error) {
	for len(chunk) > 0 {
		if p.afterCR {
			chunk, p.afterCR = bytes.TrimPrefix(chunk, []byte("\n")), false
		}
		end := bytes.IndexAny(chunk, "\r\n")
		if end < 0 {
			end = len(chunk)
		}
		if len(p.line)+end > p.limit {
			return events, errTooLarge
		}
		if end == len(chunk) {
			p.line = append(p.line, chunk...)
			break
		}
		line := chunk[:end]
		if p.line != nil {
			line, p.line = append(p.line, line...), nil
		}
		p.afterCR, chunk = chunk[end] == '\r', chunk[end+1:]
		if events = p.parseLine(events, line); len(p.next.Data) > p.limit {
			return events, errTooLarge
		}
	}
	return events, nil
}

// parseLine appends the event that a line completes, if there is one.
func (p *parser) parseLine(events []Event, line []byte) []Event {
	if !p.started {
		line, p.started = bytes.TrimPrefix(line, []byte("\ufeff")), true
	}
	switch {
	case !p.sse && len(bytes.TrimSpace(line)) == 0:
	case !p.sse:
		return append(events, Event{Data: bytes.Clone(line)})
	case len(line) > 0:
		p.parseField(line)
	default:
		e := p.next
		if e.ownID {
			p.lastID = e.ID
		}
		p.next = Event{}
		if e.Data != nil {
			e.ID, e.Data = p.lastID, e.Data[:len(e.Data)-1]
			return append(events, e)
		}
	}
	return events
}

func (p *parser) parseField(line []byte) {
	if !utf8.Valid(line) {
		line = bytes.ToValidUTF8(line, []byte("\ufffd"))
	}
	name, value, _ := bytes.Cut(line, []byte(":"))
	value = bytes.TrimPrefix(value, []byte(" "))
	switch string(name) {
	case "data":
		p.next.Data = append(append(p.next.Data, value...), '\n')
	case "event":
		p.next.Name = string(value)
	case "id":
		if bytes.IndexByte(value, 0) < 0 {
			p.next.ID, p.next.ownID = string(value), true
		}
	case "retry":
		if ms, err := strconv.ParseUint(string(value), 10, 32); err == nil {
			p.retry = max(minRetry, time.Duration(ms)*time.Millisecond)
		}
	}
}
