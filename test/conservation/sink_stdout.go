//go:build linux

package conservation

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// stdoutSink reads the standard output of each node from a named pipe.
type stdoutSink struct {
	t *testing.T

	mu     sync.Mutex
	unread map[int][]byte // the output that readEvents has not returned, by the non-blocking descriptor of its pipe
	hangs  bool
}

func startStdoutSink(s *stage) sink { return s.stdout }

func (o *stdoutSink) makeSpec(string) object { return object{"type": "stdout"} }

// attachNode gives a node's command its pipe, and reads that until the test ends.
func (o *stdoutSink) attachNode(id string, cmd *exec.Cmd) {
	path := filepath.Join(o.t.TempDir(), id)
	must(o.t, unix.Mkfifo(path, 0o600))
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	must(o.t, err)
	pipe := os.NewFile(uintptr(fd), path)
	raw, err := pipe.SyscallConn()
	must(o.t, err)
	nodeEnd, err := os.OpenFile(path, os.O_WRONLY, 0)
	must(o.t, err)
	cmd.Stdout = nodeEnd
	o.mu.Lock()
	defer o.mu.Unlock()
	o.unread[fd] = nil
	var reading sync.WaitGroup
	reading.Go(func() {
		_ = raw.Read(func(uintptr) (done bool) { // called whenever data arrives, until the pipe is closed
			o.mu.Lock()
			defer o.mu.Unlock()
			o.drainPipe(fd)
			return false
		})
	})
	o.t.Cleanup(func() {
		_, _ = nodeEnd.Close(), pipe.Close()
		reading.Wait()
	})
}

// drainPipe moves the content of a pipe to o.unread, without the zeros that hang has written. The caller holds o.mu.
func (o *stdoutSink) drainPipe(fd int) {
	for buffer := make([]byte, 4096); !o.hangs; {
		n, _ := unix.Read(fd, buffer)
		if n <= 0 {
			return
		}
		o.unread[fd] = append(o.unread[fd], bytes.ReplaceAll(buffer[:n], []byte{0}, nil)...)
	}
}

func (o *stdoutSink) readEvents() (events []rawEvent) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for fd := range o.unread {
		o.drainPipe(fd)
		lines := bytes.Split(o.unread[fd], []byte("\n"))
		last := len(lines) - 1 // empty or incomplete
		for _, line := range lines[:last] {
			events = append(events, rawEvent{text: line})
		}
		o.unread[fd] = lines[last]
	}
	return events
}

// hang stops reading, and fills the pipes, so that the next write blocks.
func (o *stdoutSink) hang() func() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.hangs = true
	for fd := range o.unread {
		for n := 1; n > 0; {
			n, _ = unix.Write(fd, make([]byte, 4096))
		}
	}
	return func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.hangs = false
		for fd := range o.unread {
			o.drainPipe(fd)
		}
	}
}

// goDown and rejectAll are hang, the only way in which a pipe fails and recovers.
func (o *stdoutSink) goDown() func()    { return o.hang() }
func (o *stdoutSink) rejectAll() func() { return o.hang() }
