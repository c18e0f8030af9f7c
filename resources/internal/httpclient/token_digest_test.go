package httpclient

import (
	"fmt"
	"testing"

	"github.com/drm-cluster/drm/resources/internal/egress"
)

// A stored token is bound to the digest of its login's secrets, so another digest would make every resource log in again.
func TestLoginDigestIsThatOfEarlierReleases(t *testing.T) {
	for auth, want := range map[string]string{
		`"type": "login", "url": "https://a.example/${secret:b}", "token": "data", "secrets": {"b": "2", "a": "é"},
			"headers": {"C": "${secret:a} \"é\"", "B": "fixed", "A": "${1}", "D": {"from_env": "NONE_OF_TEST"}}`: "11dd6331e9325a39",
		`"type": "oauth2_client_credentials", "token_url": "https://a.example/", "client_id": "a", "client_secret": "b"`: "f7b272af3e493913",
	} {
		digest, _ := open(t, "https://a.example/", `, "auth": {`+auth+`}`, egress.Network{}).pinSecrets()
		if got := fmt.Sprintf("%x", digest[:8]); got != want {
			t.Errorf("%s: the digest begins with %s, want %s", auth, got, want)
		}
	}
}
