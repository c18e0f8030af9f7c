//go:build unix

package etcdtest

import (
	"errors"
	"syscall"
)

// Stop freezes the member with SIGSTOP, and waits until it has stopped. Its connections stay open, but it doesn't
// respond.
func (m *Member) Stop() {
	m.t.Helper()
	m.signal(syscall.SIGSTOP)
	for {
		// The signal is asynchronous. Wait4 returns when all threads have stopped.
		if _, err := syscall.Wait4(m.cmd.Process.Pid, nil, syscall.WUNTRACED, nil); err == nil {
			return
		} else if !errors.Is(err, syscall.EINTR) {
			m.t.Fatalf("stop etcd: %v", err)
		}
	}
}

// Cont resumes a frozen member.
func (m *Member) Cont() { m.signal(syscall.SIGCONT) }

func (m *Member) signal(s syscall.Signal) {
	m.t.Helper()
	if m.cmd == nil {
		m.t.Fatalf("signal etcd: %v: the member doesn't run", s)
	}
	if err := m.cmd.Process.Signal(s); err != nil {
		m.t.Fatalf("signal etcd: %v", err)
	}
}
