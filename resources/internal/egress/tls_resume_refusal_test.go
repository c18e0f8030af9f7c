package egress

import (
	"crypto/tls"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/certtest"
)

// A server is offered no session once it has refused one with an alert. If it refuses a handshake without a session too,
// it was down, and is offered sessions again. So is one that has only closed the connection.
func TestRefusedSessions(t *testing.T) {
	a := certtest.New(t, t.TempDir())
	a.Leaf("feed")
	config, refusing := a.Server("feed"), &tls.Config{}
	certtest.RefuseSessions(refusing)
	var behaviour atomic.Value
	config.UnwrapSession = func(ticket []byte, s tls.ConnectionState) (*tls.SessionState, error) {
		if behaviour.Load() == "closes" {
			return nil, errors.New("closed without an alert")
		}
		return config.DecryptTicket(ticket, s)
	}
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		switch behaviour.Load() {
		case "is down":
			return nil, errors.New("no certificate")
		case "refuses":
			return refusing.GetConfigForClient(hello)
		}
		return nil, nil
	}
	addr, settings := serve(t, config), TLS{CAFile: a.Cert("ca"), CertFile: a.Cert("feed"), KeyFile: a.Key("feed")}
	for i, step := range []struct {
		behaviour string
		resumes   bool
		dials     int
	}{
		{"works", false, 1},
		{"works", true, 1},
		{"is down", false, 2},
		{"works", false, 1},
		{"works", true, 1},
		{"closes", false, 2},
		{"works", true, 1},
		{"refuses", false, 2},
		{"refuses", false, 1},
		{"refuses", false, 1},
	} {
		behaviour.Store(step.behaviour)
		dials := 0
		state, err := Redial(func() (tls.ConnectionState, error) {
			dials++
			return connect(t, addr, settings, Network{})
		})
		if (err != nil) != (step.behaviour == "is down") || state.DidResume != step.resumes || dials != step.dials {
			t.Errorf("connection %d: resumed is %t after %d dials, with the error %v; want %+v", i, state.DidResume, dials, err, step)
		}
	}
}

// A resumed session would keep the old certificate.
func TestRotatedCertificateStartsANewSession(t *testing.T) {
	a := certtest.New(t, t.TempDir())
	a.Leaf("feed")
	addr, settings := serve(t, a.Server("feed")), TLS{CAFile: a.Cert("ca"), CertFile: a.Cert("client"), KeyFile: a.Key("client")}
	for i, isNew := range []bool{true, false, true, false} {
		if isNew {
			a.Leaf("client")
		}
		if state, err := connect(t, addr, settings, Network{}); err != nil || state.DidResume == isNew {
			t.Errorf("connection %d: resumed is %t with the error %v, want %t", i, state.DidResume, err, !isNew)
		}
	}
}
