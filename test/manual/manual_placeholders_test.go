//go:build e2e

package manual

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"net/http"
	"strings"

	"github.com/golang-jwt/jwt/v5"
)

var placeholderScenarios = scenarios{
	"Sign a request with an HMAC": func(s *stage) {
		s.put("http_poll")
		r := s.expectRequest("GET /v5/fills?limit=100")
		mac := hmac.New(sha256.New, []byte(secret))
		mac.Write([]byte(r.Header.Get("API-Time") + "GET/v5/fills?limit=100"))
		r.expectHeader("API-Key", secret).expectHeader("API-Sign", hex.EncodeToString(mac.Sum(nil))).respond(`{"fills":[{"id":7}]}`)
		s.expectIDs("7")
	},
	"Sign a webhook's URL": func(s *stage) {
		s.put("webhook")
		s.publish("alerts", "a1", "alert", "{}")
		query := s.expectRequest("POST /robot?ts=…").URL.Query()
		mac := hmac.New(sha256.New, []byte(secret))
		mac.Write([]byte(query.Get("ts")))
		s.expectText("the signature", query.Get("sign"), hex.EncodeToString(mac.Sum(nil)))
	},
	"Send a login's token in the query or the body": func(s *stage) {
		s.put("http_poll")
		s.expectRequest("POST /login").respond(`{"session":"s+1"}`)
		s.expectRequest("GET /devices?session=s%2B1").expectHeader("Authorization", "").respondStatus(http.StatusUnauthorized)
		s.expectRequest("POST /login").respond(`{"session":"s2"}`)
		s.expectRequest("GET /devices?session=s2").respond("up")
		s.expectData("up")
	},
	"Log in with a JWT (RFC 7523)": func(s *stage) {
		key, err := rsa.GenerateKey(rand.Reader, 1024)
		s.must(err)
		file := s.writeSecret(string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})))
		s.put("http_poll", "/run/secrets/account.pem", file)
		r := s.expectRequest("POST /token").expectHeader("Content-Type", "application/x-www-form-urlencoded")
		assertion := strings.TrimPrefix(r.body, "grant_type=urn:ietf:params:oauth:grant-type:jwt-bearer&assertion=")
		_, err = jwt.Parse(assertion, func(*jwt.Token) (any, error) { return key.Public(), nil }, jwt.WithAudience("reports"), jwt.WithExpirationRequired())
		s.must(err)
		r.respond(`{"access_token":"granted"}`)
		s.expectRequest("GET /reports").expectHeader("Authorization", "Bearer granted")
	},
}
