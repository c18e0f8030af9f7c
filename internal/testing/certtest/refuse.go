package certtest

import (
	"crypto/tls"
	"errors"
	"slices"
	"sync/atomic"
)

// extensionPreSharedKey carries the session ticket in TLS 1.3.
const extensionPreSharedKey = 41

// RefuseSessions makes a server hand out session tickets, and end each handshake that presents one with an alert. OpenSSL
// does that if it asks for client certificates without a session id context. The result counts those handshakes.
func RefuseSessions(config *tls.Config) *atomic.Int32 {
	var refused atomic.Int32
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if !slices.Contains(hello.Extensions, extensionPreSharedKey) {
			return nil, nil
		}
		refused.Add(1)
		return nil, errors.New("session id context uninitialized")
	}
	return &refused
}
