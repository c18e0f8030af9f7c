package httpclient

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/testing/manual"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/relink"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

func TestOnlyTheAccountsCredentialsAreRefused(t *testing.T) {
	const (
		refresh  = "grant_type=refresh_token&client_id=app&refresh_token=R0"
		noClient = "refresh_token=R0"
		password = "grant_type=password&client_id=app&password=hush"
		client   = "grant_type=client_credentials&client_id=app"
		page     = "<html>The certificate was revoked</html>"
	)
	refused, misconfigured, unexplained := tokens.ErrRefused, tokens.ErrMisconfigured, tokens.ErrUnexplained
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
		{refresh, `400 {"path": "/token", "error": "invalid_request"}`, unexplained},
		{refresh, `404 {"message": "Route POST:/token not found"}`, misconfigured},
		{refresh, `401 {"error": "access_denied"}`, unexplained},
		{refresh, `401 {"error": "unauthorized", "error_description": "Bad credentials"}`, unexplained},
		{refresh, `401 {"message": "Invalid authorization header"}`, unexplained},
		{refresh, `403 {"message": "The security token included in the request is invalid"}`, unexplained},
		{refresh, `403 {"message": "The API key was revoked"}`, unexplained},
		{refresh, `404 {"message": "Route POST:/refresh_token not found"}`, misconfigured},
		{refresh, `200 {"error": "bad_refresh_token"}`, refused},
		{refresh, `400 {"message": "The user has revoked access"}`, refused},
		{refresh, `403 {"error": "unauthorized_client", "error_description": "refresh_token is invalid"}`, refused},
		{refresh, `401 {"error_description": "Unauthorized grant type: refresh_token", "error": "invalid_client"}`, misconfigured},
		{refresh, `400 {"error": "invalid_request", "error_description": "Value passed for the token was invalid."}`, unexplained},
		{refresh, `200 {"error": "invalid_code"}`, unexplained},
		{noClient, `401 {"message": "Bad credentials"}`, refused},
		{noClient, `403 {"message": "Missing Authentication Token"}`, misconfigured},
		{refresh, `405`, misconfigured},
		{refresh, `408`, nil},
		{noClient, `401`, refused},
		{noClient, `400`, unexplained},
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
		c := open(t, s.URL, withToken(s, ""), egress.Network{})
		if tc.body != "" {
			c = openLogin(t, s.URL, `"body": "`+tc.body+`"`)
		}
		err := c.spendToken(t.Context())
		if err == nil || slices.ContainsFunc([]error{refused, misconfigured, unexplained}, func(e error) bool { return errors.Is(err, e) != errors.Is(tc.want, e) }) {
			t.Errorf("%s, answered with %s: got %v, want %v", tc.body, tc.answer, err, tc.want)
		}
	}
}

// An unexplained 403 says nothing against the account if the request identifies a client in any way.
func TestRefreshNamesAClient(t *testing.T) {
	const body = `"body": "refresh_token=R0"`
	for _, tc := range []struct {
		query, fields string
		want          error
	}{
		{"", `"body": "{\"refreshToken\": \"R0\", \"app\": {\"clientId\": \"a\"}}"`, tokens.ErrUnexplained},
		{"", `"body": "refresh_token=R0&client_assertion=a"`, tokens.ErrUnexplained},
		{"?client_id=a", body, tokens.ErrUnexplained},
		{"", body + `, "headers": {"X-API-Key": "a"}`, tokens.ErrUnexplained},
		{"?v=2", body + `, "headers": {"Accept": "text/plain", "User-Agent": "a"}`, tokens.ErrRefused},
	} {
		if err := openLogin(t, serveAnswers(t, "403").URL+tc.query, tc.fields).spendToken(t.Context()); !errors.Is(err, tc.want) {
			t.Errorf("%s %s: got %v, want %v", tc.query, tc.fields, err, tc.want)
		}
	}
	c := openLogin(t, serveAnswers(t, "403").URL, body)
	c.target.TLS.CertFile = "client.pem" // the connection pool has been chosen, so the file is not read
	if err := c.spendToken(t.Context()); !errors.Is(err, tokens.ErrUnexplained) {
		t.Errorf("with a client certificate: got %v, want %v", err, tokens.ErrUnexplained)
	}
}

// X and Zoho reject a dead refresh token without a clear reason, and the manual has rules for both.
func TestManualDeclaresDeadTokens(t *testing.T) {
	var spec struct {
		Control relink.Rules `json:"control"`
	}
	if err := specs.Decode([]byte(manual.ReadBlocks(t, "accounts.md", `Declare what means "link again"`, 1)[0]), &spec); err != nil {
		t.Fatal(err)
	}
	for answer, want := range map[string]error{
		`400 {"error": "invalid_request", "error_description": "Value passed for the token was invalid."}`: tokens.ErrRefused,
		`200 {"error": "invalid_code"}`: tokens.ErrRefused,
		`400 {"error": "invalid_request", "error_description": "Missing required parameter [client_id]."}`: tokens.ErrUnexplained,
		`403 {"message": "Forbidden"}`: tokens.ErrUnexplained,
	} {
		c := openLogin(t, serveAnswers(t, answer).URL, `"body": "client_id=app&refresh_token=R0"`)
		if c.rules = spec.Control; !errors.Is(c.spendToken(t.Context()), want) {
			t.Errorf("%s: got %v, want %v", answer, c.spendToken(t.Context()), want)
		}
	}
}

// A webhook counts a 401 as rejected credentials, but the receiver has only rejected an expired token.
func TestPostReportsWhyATokenWasNotReplaced(t *testing.T) {
	s := serveAnswers(t, `200 {"access_token": "a"}`, "401", `401 {"error": "invalid_client"}`)
	resp, err := openLogin(t, s.URL, `"body": "refresh_token=R0"`).postHello(t.Context())
	if !errors.Is(err, tokens.ErrMisconfigured) || !strings.Contains(err.Error(), "correct the client ID and secret") {
		t.Errorf("got %+v, %v; want the token endpoint's error and its remedy", resp, err)
	}
}
