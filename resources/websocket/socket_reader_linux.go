package websocket

import (
	"io"
	"net"
	"os"
	"syscall"
	"unsafe"
)

// socketReader reads a TCP connection like its Read method, but does not announce the system call to Go's scheduler.
// The call can't block, and the announcement wakes the runtime's monitor thread if the process was idle. For a node with
// many slow feeds, that thread would cause half of the context switches. A socketReader is not safe for concurrent use.
type socketReader struct {
	conn    *net.TCPConn
	raw     syscall.RawConn
	tryRead func(fd uintptr) (done bool) // made once, so that Read does not allocate

	// The argument and the results of tryRead.
	buffer []byte
	n      uintptr
	errno  syscall.Errno
}

// newSocketReader returns a reader that behaves like conn.
func newSocketReader(conn net.Conn) io.Reader {
	tcp, isTCP := conn.(*net.TCPConn)
	if !isTCP {
		return conn
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return conn
	}
	r := &socketReader{conn: tcp, raw: raw}
	r.tryRead = func(fd uintptr) bool {
		for r.errno = syscall.EINTR; r.errno == syscall.EINTR; {
			r.n, _, r.errno = syscall.RawSyscall(syscall.SYS_READ, fd, uintptr(unsafe.Pointer(unsafe.SliceData(r.buffer))), uintptr(len(r.buffer)))
		}
		return r.errno != syscall.EAGAIN
	}
	return r
}

// Read implements io.Reader.
func (r *socketReader) Read(b []byte) (int, error) {
	r.buffer = b
	err := r.raw.Read(r.tryRead)
	r.buffer = nil
	switch {
	case err != nil, r.n == 0: // a deadline, a closed connection and the end of the data all last
		return r.conn.Read(b)
	case r.errno != 0: // the kernel reports an error only once
		return 0, &net.OpError{Op: "read", Net: "tcp", Source: r.conn.LocalAddr(), Addr: r.conn.RemoteAddr(), Err: os.NewSyscallError("read", r.errno)}
	}
	return int(r.n), nil
}
