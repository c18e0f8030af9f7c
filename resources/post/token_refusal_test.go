package post

import (
	"errors"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/feed/tokens"
	"github.com/drm-cluster/drm/resources"
)

func TestOnlyTheAccountsCredentialsAreRefused(t *testing.T) {
	const (
		refresh  = "grant_type=refresh_token&client_id=app&refresh_token=R0"
		noClient = "refresh_token=R0"
		password = "grant_type=password&client_id=app&password=hush"
		client   = "grant_type=client_credentials&client_id=app"
		page     = "<html>The certificate was revoked</html>"
	)
	refused, misconfigured := tokens.ErrRefused, tokens.ErrMisconfigured
	for _, tc := range []struct {
		body, answer string
		want         error
	}{
		{refresh, `400 {"error": "invalid_grant", "error_description": "issued to an unknown client"}`, refused},
		{refresh, `404 {"error": "invalid_grant"}`, refused},
		{refresh, `401 {"error": "invalid_request", "message": "The refresh token is invalid."}`, refused},
		{refresh, `400 {"message": "Bad Request", "errors": [{"field": "refresh_token", "code": "invalid"}]}`, refused},
		{refresh, `400 {"error": {"message": "USER_DISABLED"}}`, refused},
		{refresh, `401 {"error": "invalid_client", "error_description": "the secret was revoked"}`, misconfigured},
		{refresh, `400 {"error": "unauthorized_client", "error_description": "Invalid credentials"}`, misconfigured},
		{refresh, `200 {"error": "incorrect_client_credentials"}`, misconfigured},
		{refresh, `400 {"error": "unsupported_grant_type", "error_description": "Invalid grant_type"}`, misconfigured},
		{refresh, `400 {"path": "/token", "error": "invalid_request"}`, misconfigured},
		{refresh, `404 {"message": "Route POST:/token not found"}`, misconfigured},
		{refresh, `401 {"error": "access_denied"}`, misconfigured},
		{refresh, `405`, misconfigured},
		{refresh, `408`, nil},
		{noClient, `401`, refused},
		{noClient, `400`, misconfigured},
		{noClient, `401 {"error": "invalid_client"}`, misconfigured},
		{noClient, `403 ` + page, misconfigured},
		{password, `401`, refused},
		{password, `400 ` + page, misconfigured},
		{password, `401 {"error": "invalid_client"}`, misconfigured},
		{client, `401 {"error": "invalid_client"}`, refused},
		{"", `401 {"error": "invalid_client"}`, refused},
		{"", `400 {"error": "invalid_scope"}`, misconfigured},
		{"", `404`, misconfigured},
	} {
		s := serveAnswers(t, tc.answer)
		p := open(t, s.URL, withToken(s, ""), resources.Network{})
		if tc.body != "" {
			p = openLogin(t, s.URL, `"body": "`+tc.body+`"`)
		}
		err := p.spendToken(t.Context())
		if err == nil || errors.Is(err, refused) != errors.Is(tc.want, refused) || errors.Is(err, misconfigured) != errors.Is(tc.want, misconfigured) {
			t.Errorf("%s, answered with %s: got %v, want %v", tc.body, tc.answer, err, tc.want)
		}
	}
}

// A webhook counts a 401 as rejected credentials, but the receiver has only rejected an expired token.
func TestPostReportsWhyATokenWasNotReplaced(t *testing.T) {
	s := serveAnswers(t, `200 {"access_token": "a"}`, "401", `401 {"error": "invalid_client"}`)
	answer, err := openLogin(t, s.URL, `"body": "refresh_token=R0"`).postHello(t.Context())
	if !errors.Is(err, tokens.ErrMisconfigured) || !strings.Contains(err.Error(), "correct the client ID and secret") {
		t.Errorf("got %+v, %v; want the token endpoint's error and its remedy", answer, err)
	}
}
