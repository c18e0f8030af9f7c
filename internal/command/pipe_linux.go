package command

import (
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// pipe carries output from a command to the worker. Its end of file comes from finish, because the writing end may stay
// open in a process that is no descendant, such as a shared ssh connection.
type pipe struct{ reader, writer *os.File }

func openPipe() (*pipe, error) {
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("open a pipe: %w", err)
	}
	return &pipe{reader, writer}, nil
}

// path returns a name for the writing end. Unlike /dev/fd/N, it also works in a descendant that has closed or reused
// its descriptors; unlike a FIFO, it needs no writable directory and no cleanup.
func (p *pipe) path() string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), p.writer.Fd()) }

// isFull reports whether a write would block.
func (p *pipe) isFull() bool {
	ready, err := unix.Poll([]unix.PollFd{{Fd: int32(p.writer.Fd()), Events: unix.POLLOUT}}, 0)
	return ready == 0 && err == nil
}

// finish makes Read return io.EOF as soon as the pipe is empty.
func (p *pipe) finish() {
	_ = p.reader.SetReadDeadline(time.Unix(1, 0)) // fails only after close
}

// Read implements io.Reader.
func (p *pipe) Read(b []byte) (int, error) {
	n, err := p.reader.Read(b)
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return n, err
	}
	raw, err := p.reader.SyscallConn()
	if err != nil {
		return 0, err
	}
	_ = raw.Control(func(fd uintptr) { n, _ = unix.Read(int(fd), b) }) // the descriptor doesn't block
	if n <= 0 {
		return 0, io.EOF
	}
	return n, nil
}

func (p *pipe) close() {
	p.reader.Close()
	p.writer.Close()
}
