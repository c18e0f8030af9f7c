package secrets

import "testing"

func TestHashCredentials(t *testing.T) {
	accounts := [][]string{
		{`{"url": "https://h/a?page=1"}`, `{"url": "wss://h/b", "auth": {"type": "none"}, "headers": {}, "sink": {"headers": {"X-Key": "1"}}}`},
		{`{"url": "https://h/a", "auth": {"type": "bearer", "token": "1"}}`, `{"auth":{"token":"1","type":"bearer"},"url":"wss://h/b"}`},
		{`{"auth": {"type": "bearer", "token": "2"}}`},
		{`{"auth": {"type": "bearer", "token": "2"}, "headers": {"Tenant": "a"}}`},
		{`{"auth": {"type": "basic", "username": "a", "password": {"from_env": "P"}}}`},
		{`{"auth": {"type": "basic", "username": "b", "password": {"from_env": "P"}}}`},
		{`{"url": "https://h/a?api_key=mock-1"}`, `{"url": "https://h/b?page=2&api_key=mock-1"}`},
		{`{"url": "https://h/a?api_key=mock-2"}`},
		{`{"query": {"token": "mock-3"}}`},
		{`{"secrets": {"token": {"from_env": "A"}}}`},
		{`{"subprotocols": ["bearer", {"from_env": "A"}]}`, `{"subprotocols": ["v2", "bearer", {"from_env": "A"}]}`},
		{`{"subprotocols": ["bearer", {"from_env": "B"}]}`},
		{`{"tls": {"cert_file": "a.crt"}}`},
	}
	seen := map[string]int{"": 0}
	for want, specs := range accounts {
		for i, spec := range specs {
			hash := NewSet([]byte(spec)).HashCredentials()
			if got, ok := seen[hash]; ok && got != want || !ok && (i > 0 || want == 0) {
				t.Errorf("%s: want account %d, got %d (known: %t)", spec, want, got, ok)
			}
			seen[hash] = want
		}
	}
}
