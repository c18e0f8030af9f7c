package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/drm-cluster/drm"
)

// tenant is the spec of one connection.
//
// Specs and saved values are plain text in etcd and in its backups. Restrict who can read those, and connect with TLS.
// For real customers, also encrypt the tokens before Sync and Save, with a key that is not in etcd. Encrypt a spec's
// token once, when the account is linked: a new ciphertext is a new spec, which restarts the connection.
type tenant struct {
	URL          string `json:"url"`
	TokenURL     string `json:"token_url"`     // optional
	RefreshToken string `json:"refresh_token"` // the first one; change it only when the customer has linked again
}

// Validate is called by drm before it accepts a spec.
func (t tenant) Validate() error {
	if _, err := url.ParseRequestURI(t.URL); err != nil || t.TokenURL == "" {
		return err
	}
	if t.RefreshToken == "" {
		return errors.New("token_url needs a refresh_token")
	}
	_, err := url.ParseRequestURI(t.TokenURL)
	return err
}

// syncTenants makes the tenant resources match the list. Sync removes every tenant that it isn't given, so a failed
// read must never be taken for an empty list. A removed tenant keeps its cursor and its rotated token only if it
// returns with the same spec within ten minutes.
func (s *service) syncTenants(ctx context.Context, node *drm.Node) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	resp, err := s.fetchURL(ctx, *listURL, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var specs map[string]any
	if err := json.NewDecoder(resp.Body).Decode(&specs); err != nil {
		return fmt.Errorf("read the list: %w", err)
	}
	if specs == nil {
		return errors.New("the list is null")
	}
	return node.Sync(ctx, "tenant", specs)
}
