package websocket

import (
	"errors"
	"net"
	"sync"
	"time"
)

// stream is what the library reads from: a link, or TLS over one.
//
// The library can wait for a message only deep down in its stack, which would be a third of what an idle connection
// costs. So when nothing has come for a moment, and nothing of what came is missing, it reads an empty message of our
// own making and returns with that: the session then waits for the next byte at the top of a small stack.
type stream struct {
	net.Conn
	link    *link
	frames  frames
	brief   time.Duration // for how long to wait for the next message; 0: for as long as it takes
	request *[]byte       // of the handshake, until it is sent; nil: it is
	made    bool          // the last message is the one of our making
}

const (
	// moment is for how long a message is waited for deep down: what comes more often costs nothing extra.
	moment = 10 * time.Millisecond
	// noTime is enough for what has come already.
	noTime time.Duration = -1
)

var (
	empty    = [2]byte{0x82, 0} // a binary message
	errQuiet = errors.New("nothing has come for a moment")
)

// quiet tells whether the message that begins is the one of our making.
func (s *stream) quiet() bool {
	made := s.made
	s.made = false
	return made
}

// requests is memory for the requests of handshakes.
var requests = sync.Pool{New: func() any { return new([]byte) }}

func newStream() *stream { return &stream{request: requests.Get().(*[]byte)} }

// Write implements net.Conn. The request of the handshake is gathered, and sent when its answer is asked for.
func (s *stream) Write(b []byte) (int, error) {
	if s.request == nil {
		return s.Conn.Write(b)
	}
	*s.request = append(*s.request, b...)
	return len(b), nil
}

// WriteString spares net/http a copy of each header.
func (s *stream) WriteString(text string) (int, error) {
	if s.request == nil {
		return s.Conn.Write([]byte(text))
	}
	*s.request = append(*s.request, text...)
	return len(text), nil
}

// WriteByte tells net/http that the request is gathered here. It would take 4 KiB for each one otherwise.
func (s *stream) WriteByte(c byte) error {
	_, err := s.Write([]byte{c})
	return err
}

// sendRequest sends the request of the handshake.
func (s *stream) sendRequest() error {
	_, err := s.Conn.Write(*s.request)
	*s.request = (*s.request)[:0]
	requests.Put(s.request)
	s.request = nil
	return err
}

// Read implements net.Conn.
func (s *stream) Read(b []byte) (int, error) {
	if s.request != nil {
		if err := s.sendRequest(); err != nil {
			return 0, err
		}
	}
	s.link.brief = 0
	if s.frames.whole() {
		s.link.brief = s.brief
	}
	n, err := s.Conn.Read(b)
	if s.link.brief != 0 && isTimeout(err) {
		if n == 0 {
			s.made = true
			return copy(b, empty[:]), nil
		}
		err = nil // TLS may have something and want more
	}
	s.frames.pass(b[:n])
	return n, err
}

// frames follows what passes by, to tell when nothing is missing of it: the head of an answer to a handshake, then the
// frames of a server (RFC 6455, section 5.2). It judges nothing: what is wrong ends the connection in the library.
type frames struct {
	answered bool // the head is over
	begun    bool // something came after the head
	text     bool // the line of the head that is passing is not empty
	parted   bool // of the last message more frames are to come

	header int    // bytes of a frame's header that have passed; 0 also once all of it has
	length int    // bytes of its long form of the payload's length that are missing
	left   uint64 // bytes of its payload that are missing
}

// whole tells that whatever comes next is the first frame of a message, or a control frame.
func (f *frames) whole() bool { return f.answered && f.header == 0 && f.left == 0 && !f.parted }

func (f *frames) pass(b []byte) {
	for i := 0; i < len(b); i++ {
		switch {
		case !f.answered:
			f.answered = b[i] == '\n' && !f.text
			f.text = b[i] != '\n' && (f.text || b[i] != '\r')
		case f.header > 0 || f.left == 0:
			f.take(b[i])
		default:
			n := min(f.left, uint64(len(b)-i))
			f.left -= n
			i += int(n) - 1
		}
	}
}

// take takes a byte of a frame's header.
func (f *frames) take(b byte) {
	f.begun = true
	f.header++
	switch f.header {
	case 1:
		if control := b&0x08 != 0; !control {
			f.parted = b&0x80 == 0
		}
		return
	case 2:
		switch short := b & 0x7f; short {
		case 126:
			f.length = 2
		case 127:
			f.length = 8
		default:
			f.left = uint64(short)
		}
	default:
		f.left = f.left<<8 | uint64(b)
		f.length--
	}
	if f.length == 0 {
		f.header = 0
	}
}
