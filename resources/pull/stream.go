package pull

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"mime"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// Event is one of a stream of server-sent events (text/event-stream).
type Event struct {
	ID   string // the last that the server gave, with this event or before
	Name string // "": it has none
	Data []byte
}

// isStream tells whether an answer is such a stream.
func isStream(contentType string) bool {
	kind, _, err := mime.ParseMediaType(contentType)
	return err == nil && kind == "text/event-stream"
}

// stream hands on events as they come, all at once that are there, until the server ends the stream. heard is called
// for each sign of life. It returns after how long the server wants to be called again; 0: it doesn't say.
func (s *Spec) stream(resp *post.Response, heard func(), take func([]Event) error) (again time.Duration, err error) {
	lines := bufio.NewReaderSize(resp.Body, 16<<10)
	var ready []Event
	var event Event
	var data [][]byte
	size := 0
	for first := true; ; first = false {
		line, err := readLine(lines, int(s.MaxBody))
		heard()
		if first {
			line = bytes.TrimPrefix(line, []byte("\xef\xbb\xbf"))
		}
		switch name, value := field(line); {
		case err != nil: // an event without its end is none
			if errors.Is(err, io.EOF) {
				err = nil
			}
			return again, errors.Join(take(ready), err)
		case len(line) == 0:
			if data != nil {
				event.Data = bytes.Join(data, []byte("\n"))
				ready = append(ready, event)
			}
			event.Name, data, size = "", nil, 0
		case name == "data":
			if size += len(value); size > int(s.MaxBody) {
				return again, errors.Join(take(ready), errors.New("an event has more than max_body"))
			}
			data = append(data, []byte(value))
		case name == "event":
			event.Name = value
		case name == "id" && !strings.Contains(value, "\x00"):
			event.ID = value
		case name == "retry":
			if ms, err := strconv.ParseUint(value, 10, 31); err == nil {
				again = time.Duration(ms) * time.Millisecond
			}
		}
		if len(ready) > 0 && (lines.Buffered() == 0 || len(ready) >= maxEvents) {
			if err := take(ready); err != nil {
				return again, err
			}
			ready = nil
		}
	}
}

// maxEvents is how many events are handed on at once.
const maxEvents = 1000

// field takes a line apart; a comment has no name.
func field(line []byte) (name, value string) {
	name, value, _ = strings.Cut(string(line), ":")
	return name, strings.TrimPrefix(value, " ")
}

// readLine returns a line without its end, which may be any of three.
func readLine(r *bufio.Reader, most int) (line []byte, err error) {
	for {
		part, err := r.ReadSlice('\n')
		if line = append(line, part...); len(line) > most {
			return nil, errors.New("a line has more than max_body")
		}
		if errors.Is(err, bufio.ErrBufferFull) {
			continue
		}
		return bytes.TrimRight(line, "\r\n"), err
	}
}

// follow reads an answer that is a stream.
func (l *Loop) follow(answer *Answer, resp *post.Response, heard func(), take func([]Event) error) error {
	again, err := l.spec.stream(resp, heard, take)
	answer.Streamed, answer.Asked = true, max(answer.Asked, again)
	if err != nil {
		return fmt.Errorf("read the events of %s: %w", resources.RedactURL(l.spec.URL), err)
	}
	return nil
}
