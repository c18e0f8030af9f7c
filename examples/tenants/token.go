package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/drm-cluster/drm"
)

// rotationTimeout limits a token request together with the Save of its result. It must be below Options.StopTimeout.
const rotationTimeout = requestTimeout + 2*time.Second

// savedToken is a tenant's current refresh token. Save stores it as plain text: see tenant.
type savedToken struct {
	First   string // the spec's refresh token, from which Current descends
	Current string
}

// rotation is the replacement of one refresh token with the next.
type rotation struct{ spent, next savedToken }

// refreshToken returns a new access token. The provider replaces the refresh token with each use, and unlinks the
// account if an old one is used again, so the new one must not get lost. A crash or a timeout between the request and
// the Save still loses it; only a grace period at the provider helps then.
func (s *service) refreshToken(ctx context.Context, r *drm.Resource, t tenant) (string, error) {
	token, err := s.prepareToken(ctx, r, t)
	if err != nil {
		return "", err
	}
	if err := cmp.Or(r.Err(), ctx.Err()); err != nil {
		return "", err
	}
	// Once the request is sent, a stop must cancel neither the request nor the Save.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), rotationTimeout)
	defer cancel()
	granted, err := s.requestGrant(ctx, t.TokenURL, token.Current)
	if err != nil {
		return "", err
	}
	next := savedToken{token.First, cmp.Or(granted.RefreshToken, token.Current)}
	if err := r.Save(ctx, "token", next); err != nil {
		s.unsaved.Store(r.ID, rotation{token, next}) // for the tenant's next run, if that is in this process
		return "", err
	}
	return granted.AccessToken, nil
}

// prepareToken returns the refresh token to use. It saves that token first, so that none is spent while etcd would
// refuse to store the next one.
func (s *service) prepareToken(ctx context.Context, r *drm.Resource, t tenant) (savedToken, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var token savedToken
	if err := r.Load(ctx, "token", &token); err != nil {
		return token, err
	}
	if token.First != t.RefreshToken { // the tenant is new, or the customer has linked again
		token = savedToken{t.RefreshToken, t.RefreshToken}
	}
	if last, ok := s.unsaved.Load(r.ID); ok && last.(rotation).spent == token {
		token = last.(rotation).next
	}
	if err := r.Save(ctx, "token", token); err != nil {
		return token, err
	}
	s.unsaved.Delete(r.ID)
	return token, nil
}

// grant is the response of a token endpoint (RFC 6749, section 5).
type grant struct {
	AccessToken  string `json:"access_token"`
	RefreshToken string `json:"refresh_token"` // empty if the old one stays valid
	Error        string `json:"error"`
}

// requestGrant spends a refresh token. Most providers also require your client's ID and secret in this request.
func (s *service) requestGrant(ctx context.Context, tokenURL, refreshToken string) (g grant, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	form := url.Values{"grant_type": {"refresh_token"}, "refresh_token": {refreshToken}}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, tokenURL, strings.NewReader(form.Encode()))
	if err != nil {
		return g, err
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	resp, err := s.client.Do(req)
	if err != nil {
		return g, err
	}
	defer resp.Body.Close()
	switch err := json.NewDecoder(io.LimitReader(resp.Body, 1<<20)).Decode(&g); {
	case g.Error == "invalid_grant":
		return g, drm.Permanent(errors.New("refresh the token: invalid_grant; the customer must link the account again"))
	case resp.StatusCode != http.StatusOK:
		return g, newStatusError("refresh the token", resp)
	case err != nil:
		return g, fmt.Errorf("read the token: %w", err)
	}
	return g, nil
}
