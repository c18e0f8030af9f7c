package httpclient

import (
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/sha1" // some receivers know nothing else
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"net/http"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/drm-cluster/drm/internal/specs"
)

// The signing schemes.
const (
	schemeStandard = "standard" // Standard Webhooks 1.0: v1 (HMAC-SHA256) and v1a (ed25519)
	schemeGitHub   = "github"   // X-Hub-Signature-256
	schemeStripe   = "stripe"   // Stripe-Signature
	schemeCustom   = "custom"   // defined by the spec
)

// Headers of Standard Webhooks.
const (
	headerID        = "Webhook-Id"
	headerTimestamp = "Webhook-Timestamp"
	headerSignature = "Webhook-Signature"
)

// Signing is the "signing" field of a spec: the signature by which a receiver authenticates a request. Start from
// DefaultSigning. Without keys, requests are not signed.
type Signing struct {
	Scheme string `json:"scheme" oneof:"standard github stripe custom"`
	Keys   []Key  `json:"keys"`

	// The remaining fields configure the scheme custom. Value may contain {signature} and {timestamp}. Content may
	// contain {id}, {timestamp} and {body}.
	Header   string `json:"header"`
	Value    string `json:"value"`
	Content  string `json:"content"` // the text to sign
	Hash     string `json:"hash" oneof:"sha256 sha512 sha1"`
	Encoding string `json:"encoding" oneof:"hex base64"`
}

// Key is a signing key. Several keys can be valid at the same time, so that a receiver can rotate them.
type Key struct {
	Secret   specs.Secret `json:"secret"`
	NotAfter specs.Moment `json:"not_after"` // when the key expires; unset means never
}

// DefaultSigning returns the defaults of the fields that a spec omits.
func DefaultSigning() Signing {
	return Signing{Scheme: schemeStandard, Value: "{signature}", Content: "{body}", Hash: "sha256", Encoding: "hex"}
}

// check validates the settings and the literal keys. Keys from files or variables are validated when they are used.
func (s *Signing) check() error {
	custom := s.Scheme == schemeCustom
	errs := []error{
		specs.InvalidIf(custom && !httpguts.ValidHeaderFieldName(s.Header), "signing.header", "is required by the scheme custom; set it to a header name"),
		specs.InvalidIf(custom && !strings.Contains(s.Value, "{signature}"), "signing.value", "has no {signature}"),
		specs.InvalidIf(custom && !strings.Contains(s.Content, "{body}"), "signing.content",
			"has no {body}: the signature must cover the body"),
		specs.InvalidIf(!custom && s.Header != "", "signing.header", "is only for the scheme custom; remove it"),
	}
	for i, key := range s.Keys {
		text, written := key.Secret.Written()
		if !written {
			continue
		}
		if _, err := s.parseKey(text); err != nil {
			errs = append(errs, specs.Invalid(fmt.Sprintf("signing.keys[%d].secret", i), err.Error()))
		}
	}
	return errors.Join(errs...)
}

// headerName returns the name of the header that carries the signature.
func (s *Signing) headerName() string {
	switch s.Scheme {
	case schemeGitHub:
		return "X-Hub-Signature-256"
	case schemeStripe:
		return "Stripe-Signature"
	case schemeCustom:
		return http.CanonicalHeaderKey(s.Header)
	}
	return headerSignature
}

// sign sets the ID, timestamp and signature headers for a request with the given body. It may read key files. If all
// keys have expired, it returns an error rather than leave the request unsigned.
func (s *Signing) sign(h http.Header, id string, now time.Time, body []byte) error {
	timestamp := strconv.FormatInt(now.Unix(), 10)
	h.Set(headerID, id)
	h.Set(headerTimestamp, timestamp)
	if len(s.Keys) == 0 {
		return nil
	}
	var signatures []string
	for i, key := range s.Keys {
		if key.NotAfter.Passed(now) {
			continue
		}
		text, err := key.Secret.Read()
		if err != nil {
			return fmt.Errorf("sign with signing.keys[%d]: %w", i, err)
		}
		k, err := s.parseKey(text)
		if err != nil {
			return fmt.Errorf("sign with signing.keys[%d]: its secret %w", i, err)
		}
		signatures = append(signatures, s.computeSignature(k, id, timestamp, body))
	}
	if len(signatures) == 0 {
		return errors.New("sign: every one of signing.keys is past its not_after; add a key, here and at the receiver")
	}
	h.Set(s.headerName(), s.formatHeader(signatures, timestamp))
	return nil
}

// formatHeader returns the value of the signature header. signatures are in key order; a scheme that allows only one
// uses the first.
func (s *Signing) formatHeader(signatures []string, timestamp string) string {
	switch s.Scheme {
	case schemeGitHub:
		return "sha256=" + signatures[0]
	case schemeStripe:
		return "t=" + timestamp + ",v1=" + strings.Join(signatures, ",v1=")
	case schemeCustom:
		return strings.NewReplacer("{signature}", signatures[0], "{timestamp}", timestamp).Replace(s.Value)
	}
	return strings.Join(signatures, " ")
}

// computeSignature returns the encoded signature of a request for one key.
func (s *Signing) computeSignature(k signer, id, timestamp string, body []byte) string {
	switch s.Scheme {
	case schemeGitHub:
		return hex.EncodeToString(k.sum(body))
	case schemeStripe:
		return hex.EncodeToString(k.sum([]byte(timestamp+"."), body))
	case schemeCustom:
		content := strings.NewReplacer("{id}", id, "{timestamp}", timestamp, "{body}", string(body)).Replace(s.Content)
		if s.Encoding == "hex" {
			return hex.EncodeToString(k.sum([]byte(content)))
		}
		return base64.StdEncoding.EncodeToString(k.sum([]byte(content)))
	}
	return k.version + "," + base64.StdEncoding.EncodeToString(k.sum([]byte(id+"."+timestamp+"."), body))
}

// signer is a parsed signing key.
type signer struct {
	version string // v1 or v1a, for the scheme standard
	sum     func(parts ...[]byte) []byte
}

// The size limits of signing secrets. Standard Webhooks defines the first two. Other schemes accept any text, so their
// minimum only rejects secrets that no serious receiver would use.
const (
	minStandardKeyBytes, maxStandardKeyBytes = 24, 64
	minOtherKeyBytes                         = 8
)

// parseKey parses a signing secret. Errors start with a verb, to follow a field name, and never include the secret.
func (s *Signing) parseKey(text string) (signer, error) {
	if s.Scheme != schemeStandard {
		if len(text) < minOtherKeyBytes {
			return signer{}, fmt.Errorf("is too short to be a secret; it must have at least %d characters", minOtherKeyBytes)
		}
		hash := sha256.New // github and stripe ignore s.Hash
		if s.Scheme == schemeCustom {
			hash = hashes[s.Hash]
		}
		return newHMACSigner(hash, []byte(text)), nil
	}
	if private, ok := strings.CutPrefix(text, "whsk_"); ok {
		return newEd25519Signer(private)
	}
	encoded, ok := strings.CutPrefix(text, "whsec_")
	if !ok {
		return signer{}, errors.New(`must begin with "whsec_" (or "whsk_" for ed25519) followed by base64`)
	}
	key, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return signer{}, errors.New(`is not base64 (with + and /, and = at the end) after "whsec_"`)
	}
	if len(key) < minStandardKeyBytes || len(key) > maxStandardKeyBytes {
		return signer{}, fmt.Errorf("has %d bytes; Standard Webhooks requires %d to %d", len(key), minStandardKeyBytes, maxStandardKeyBytes)
	}
	return newHMACSigner(sha256.New, key), nil
}

var hashes = map[string]func() hash.Hash{"sha256": sha256.New, "sha512": sha512.New, "sha1": sha1.New}

// newHMACSigner returns a signer that uses HMAC (RFC 2104).
func newHMACSigner(hash func() hash.Hash, key []byte) signer {
	return signer{version: "v1", sum: func(parts ...[]byte) []byte {
		mac := hmac.New(hash, key)
		for _, part := range parts {
			mac.Write(part)
		}
		return mac.Sum(nil)
	}}
}

// newEd25519Signer returns a signer that uses Ed25519 (RFC 8032). Libraries differ, so encoded may be the seed alone or
// the seed followed by the public key, in base64.
func newEd25519Signer(encoded string) (signer, error) {
	raw, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return signer{}, errors.New(`is not base64 (with + and /, and = at the end) after "whsk_"`)
	}
	if len(raw) != ed25519.SeedSize && len(raw) != ed25519.PrivateKeySize {
		return signer{}, fmt.Errorf("has %d bytes; an ed25519 key has %d, or %d with its public key", len(raw), ed25519.SeedSize, ed25519.PrivateKeySize)
	}
	key := ed25519.NewKeyFromSeed(raw[:ed25519.SeedSize])
	if len(raw) == ed25519.PrivateKeySize && !key.Equal(ed25519.PrivateKey(raw)) {
		return signer{}, errors.New("is not an ed25519 key: its second half is not the public key of its first")
	}
	return signer{version: "v1a", sum: func(parts ...[]byte) []byte {
		var message []byte
		for _, part := range parts {
			message = append(message, part...)
		}
		return ed25519.Sign(key, message)
	}}, nil
}
