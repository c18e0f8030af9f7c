package logs

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/times"
)

// LacksCPU and CPURemedy are the words for a node that lacks CPU time, in logs and in drm doctor.
const (
	LacksCPU  = "the node lacks CPU time"
	CPURemedy = "give it more CPU, or add nodes; a handler of your own must call Resource.Err for each message"
)

const (
	// shortageAfter is how long the CPU must have been short for a warning. A single long wait causes none.
	shortageAfter = 4 * time.Second
	// recoveryAfter is how long the CPU must have been sufficient for a shortage to end.
	recoveryAfter = time.Minute
)

// Shortage logs one line when a node begins to lack CPU time, and one when that is over. Its methods may be called
// concurrently.
type Shortage struct {
	log *slog.Logger
	cpu *limit.CPU

	mu     sync.Mutex
	seenAt time.Time // zero outside a shortage
}

// NewShortage returns a Shortage that writes to log, which must not block. cpu may be nil.
func NewShortage(log *slog.Logger, cpu *limit.CPU) *Shortage { return &Shortage{log: log, cpu: cpu} }

// Run checks the CPU once a second until ctx ends, and then returns nil.
func (s *Shortage) Run(ctx context.Context) error {
	var since time.Time
	for times.Sleep(ctx, time.Second) == nil {
		switch {
		case !s.cpu.IsShort():
			since = time.Time{}
			s.recordRecovery()
		case since.IsZero():
			since = time.Now()
		case time.Since(since) >= shortageAfter:
			s.recordShortage()
		}
	}
	return nil
}

// ExplainDelay reports whether an overloaded CPU explains why etcd seems late. If so, the shortage begins at once.
func (s *Shortage) ExplainDelay() bool {
	if !s.cpu.IsOverloaded() {
		return false
	}
	s.recordShortage()
	return true
}

// LastSeen returns when the node last lacked CPU time, or the zero time outside a shortage.
func (s *Shortage) LastSeen() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.seenAt
}

func (s *Shortage) recordShortage() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.seenAt.IsZero() {
		s.log.Warn(LacksCPU+"; messages and new connections wait", "hint", CPURemedy)
	}
	s.seenAt = time.Now()
}

func (s *Shortage) recordRecovery() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.seenAt.IsZero() && time.Since(s.seenAt) >= recoveryAfter {
		s.seenAt = time.Time{}
		s.log.Info("the node has enough CPU time again")
	}
}
