package post

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"

	"github.com/icholy/digest"
)

// proofs are what a server wants with {"type": "digest", …} (RFC 7616): it says with what each request is to be signed,
// by refusing the first.
type proofs struct {
	mu        sync.Mutex
	challenge *digest.Challenge // nil: none was seen yet
	count     int               // of requests that were signed with it
}

// prove makes a request by calling try, twice if the server has refused the first and said what it wants.
func (p *Poster) prove(r *request, try func() (status int, header http.Header, err error)) error {
	for again := false; ; again = true {
		if err := p.sign(r); err != nil {
			return p.failed(r.url, err, false)
		}
		status, header, err := try()
		if err != nil || again || p.target.Auth.digest == nil || status != http.StatusUnauthorized || !p.proofs.takeChallenge(header) {
			return err
		}
	}
}

// takeChallenge takes in what the server wants, and tells whether that is something that we can do.
func (p *proofs) takeChallenge(h http.Header) bool {
	challenge, err := digest.FindChallenge(h)
	if err != nil || !digest.CanDigest(challenge) {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.challenge, p.count = challenge, 0
	return true
}

// sign adds the proof to a request, once it is known what the server wants.
func (p *Poster) sign(r *request) error {
	who := p.target.Auth.digest
	p.proofs.mu.Lock()
	defer p.proofs.mu.Unlock()
	if who == nil || p.proofs.challenge == nil {
		return nil
	}
	password, err := who.Password.Read()
	if err != nil {
		return fmt.Errorf("authenticate: %w", err)
	}
	u, err := url.Parse(r.url)
	if err != nil {
		return err
	}
	p.proofs.count++
	proof, err := digest.Digest(p.proofs.challenge, digest.Options{
		Method: r.method, URI: u.RequestURI(), Count: p.proofs.count, Username: who.Username, Password: password,
		GetBody: func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(r.body)), nil },
	})
	if err != nil {
		return fmt.Errorf("authenticate: %w", err)
	}
	r.header = r.header.Clone() // net/http may still read those of the refused request
	r.header.Set("Authorization", proof.String())
	return nil
}
