package server

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"time"
)

// setStreamHeaders marks a response as a stream of server-sent events.
func setStreamHeaders(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no") // nginx buffers responses by default
}

// appendEvent appends a server-sent event whose data is one line of JSON.
func appendEvent(text *bytes.Buffer, name string, data any) {
	fmt.Fprintf(text, "event: %s\ndata: ", name)
	encoder := json.NewEncoder(text) // it ends with a line feed
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(data); err != nil {
		panic(err) // strings, numbers and times always encode
	}
	text.WriteByte('\n')
}

// flushEvents sends and empties text. It fails if the client doesn't read within streamPatience.
func flushEvents(w http.ResponseWriter, text *bytes.Buffer) error {
	response := http.NewResponseController(w)
	if err := response.SetWriteDeadline(time.Now().Add(streamPatience)); err != nil {
		return err
	}
	if _, err := text.WriteTo(w); err != nil {
		return err
	}
	return response.Flush()
}
