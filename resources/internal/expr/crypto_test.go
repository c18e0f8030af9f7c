package expr

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"strings"
	"testing"

	"github.com/golang-jwt/jwt/v5"
)

func TestJWTKeyFormats(t *testing.T) {
	public, private, _ := ed25519.GenerateKey(rand.Reader)
	ec, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	der, _ := x509.MarshalECPrivateKey(ec)
	ecPEM := string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}))
	encode := base64.StdEncoding.EncodeToString
	seed, secret := encode(private.Seed()), encode(make([]byte, 64))
	for name, test := range map[string]struct {
		key      string
		header   map[string]any
		verifier any
	}{
		"Ed25519":           {encode(private) + "\n", nil, public},
		"Ed25519 seed":      {seed, map[string]any{"alg": "EdDSA"}, public},
		"HMAC of 32 bytes":  {seed, nil, []byte(seed)},
		"HMAC of 64 bytes":  {secret, nil, []byte(secret)},
		"ECDSA":             {ecPEM, nil, ec.Public()},
		"ECDSA on one line": {strings.ReplaceAll(ecPEM, "\n", `\n`), nil, ec.Public()},
	} {
		signed, err := signJWT(test.key, map[string]any{}, test.header)
		if err == nil {
			_, err = jwt.Parse(signed, func(*jwt.Token) (any, error) { return test.verifier, nil })
		}
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
