package natsconn

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strconv"

	"github.com/nats-io/nats.go"
)

// The limits of what a server sends. The client has none: it collects a line until its end, and allocates whatever size a
// message announces.
const (
	maxLineBytes    = 1 << 20   // the longest line of a real server is INFO, which lists the addresses of its cluster
	maxMessageBytes = 128 << 20 // twice the largest max_payload that NATS documents
)

var (
	errLineTooLong     = fmt.Errorf("the server sent a line of more than %d MiB; check that url names a NATS server", maxLineBytes>>20)
	errMessageTooLarge = fmt.Errorf("the server announced a message of more than %d MiB; lower its max_payload", maxMessageBytes>>20)
	errMalformedSize   = errors.New("the server announced a message without a valid size; check that url names a NATS server")
)

// FindExceededLimit returns the reason if client was closed because its server has exceeded a limit, and otherwise nil.
// The calls that fail then say only that the connection is closed.
func FindExceededLimit(client *nats.Conn) error {
	if err := client.LastError(); errors.Is(err, errLineTooLong) || errors.Is(err, errMessageTooLarge) || errors.Is(err, errMalformedSize) {
		return err
	}
	return nil
}

// socket is a connection to a server whose reads fail once that exceeds a limit. It does TLS in place of the client,
// since it could not see the lines otherwise.
type socket struct {
	net.Conn    // tcp, or TLS over it
	tcp         net.Conn
	tls         *tls.Config // nil after the first line, the INFO that precedes TLS
	requiresTLS bool        // even if the server doesn't

	line      []byte // the part of the current line that has been read
	unread    int    // the bytes of the current message that are still to come
	inMessage bool   // the current line is the end of a message
}

// Read implements net.Conn.
func (s *socket) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	for at := 0; at < n; {
		skipped := min(s.unread, n-at)
		s.unread, at = s.unread-skipped, at+skipped
		part, _, isEnded := bytes.Cut(p[at:n], []byte("\n"))
		if s.line, at = append(s.line, part...), at+len(part)+1; len(s.line) > maxLineBytes {
			return 0, errLineTooLong
		}
		if !isEnded {
			break
		}
		line := bytes.TrimSuffix(s.line, []byte("\r"))
		s.line = s.line[:0]
		if s.tls != nil && s.beginTLS(line) {
			return at, err // the rest is not encrypted, so anybody may have sent it
		}
		if err := s.checkLine(line); err != nil {
			return 0, err
		}
	}
	return n, err
}

// beginTLS takes the server's first line, and reports whether the connection uses TLS from now on. The client's first
// write then makes the handshake.
func (s *socket) beginTLS(line []byte) bool {
	var info struct {
		RequiresTLS bool `json:"tls_required"`
	}
	_ = json.Unmarshal(line[min(len("INFO"), len(line)):], &info) // the client reports a malformed line
	config := s.tls
	if s.tls = nil; !s.requiresTLS && !info.RequiresTLS {
		return false
	}
	s.Conn = tls.Client(s.tcp, config)
	return true
}

// checkLine checks the size of the message that line announces, if it does. Only MSG and HMSG begin with their letters.
func (s *socket) checkLine(line []byte) error {
	if s.inMessage = !s.inMessage && len(line) > 0 && bytes.ContainsAny(line[:1], "MmHh"); !s.inMessage {
		return nil
	}
	line = bytes.TrimRight(line, " \t")
	size, err := strconv.ParseUint(string(line[bytes.LastIndexAny(line, " \t")+1:]), 10, 64)
	switch {
	case err != nil, bytes.Contains(line, []byte("\r")): // the client would read another size
		return errMalformedSize
	case size > maxMessageBytes:
		return errMessageTooLarge
	}
	s.unread = int(size)
	return nil
}
