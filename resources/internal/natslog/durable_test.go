package natslog

import "testing"

// A password serves only for the consumers of its own user, over a connection that is as well protected as its own.
func TestLoginsAreNotShared(t *testing.T) {
	identify := func(fields string) string {
		s, _ := parseSource([]byte(`{"source": {"url": "tls://nats.example", ` + fields + `}}`))
		return s.identifyLogin()
	}
	if got := identify(`"auth": {"type": "token", "token": "a"}`); got != "" {
		t.Errorf("want no identity for a token, got %s", got)
	}
	const user = `"auth": {"type": "password", "username": "u"}`
	if got := identify(user + `, "tls": {"insecure_skip_verify": true}`); got == identify(user) {
		t.Errorf("want two identities for two TLS settings, got %s twice", got)
	}
}
