package natsconn

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/specs/secrets"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpx"
)

// Target holds the spec fields for NATS servers, which are the same wherever NATS is used. Equal Targets share a
// connection.
type Target struct {
	URL  string     `json:"url"` // nats://host:port or tls://host:port, or a comma-separated list of alternatives
	Auth Auth       `json:"auth"`
	TLS  egress.TLS `json:"tls"`
}

// URL schemes.
const (
	schemePlain  = "nats"
	schemeSecure = "tls"
)

// Check validates the target without accessing files or the network. Field names in its errors are relative to the
// enclosing object; use specs.Within to add the prefix.
func (t *Target) Check() error {
	return errors.Join(
		t.checkURL(),
		specs.InvalidIf(!t.requiresTLS() && t.TLS != egress.TLS{}, "tls", "is set, but url does not use TLS; write tls://host:port"),
		t.TLS.Check(),
	)
}

// checkURL validates each URL in the list and checks that all have the same scheme.
func (t *Target) checkURL() error {
	scheme := ""
	for raw := range strings.SplitSeq(t.URL, ",") {
		u, err := url.Parse(raw)
		if err == nil && u.User != nil {
			return specs.Invalid("url", "contains a user or password, which logs would show; put them into auth")
		}
		if err := httpx.CheckURL("url", raw, schemePlain, schemeSecure); err != nil {
			return err
		}
		switch {
		case u.Path != "" || u.RawQuery != "":
			return specs.Invalid("url", "has a path or query; remove it")
		case scheme != "" && scheme != u.Scheme:
			return specs.Invalid("url", "mixes nats:// and tls://; all servers must use the same scheme")
		}
		scheme = u.Scheme
	}
	return nil
}

// requiresTLS reports whether the URL requires TLS. TLS is also used if the server requires it.
func (t *Target) requiresTLS() bool {
	return strings.HasPrefix(strings.ToLower(strings.TrimSpace(t.URL)), schemeSecure+":")
}

// Values of auth.type.
const (
	authNone     = "none"
	authPassword = "password"
	authToken    = "token"
	authNkey     = "nkey"  // the seed of a key whose public part the server knows
	authCreds    = "creds" // a .creds file from nsc, with a user's JWT and seed
)

// Auth is the "auth" field of a spec and holds the credentials for NATS. The zero Auth is {"type": "none"}. Client
// certificates are configured in "tls". Auth is comparable.
type Auth struct {
	kind     string // empty means none
	username string
	secret   specs.Secret // password, token, seed or contents of the .creds file
}

// UnmarshalJSON decodes the field strictly. The allowed fields depend on "type".
func (a *Auth) UnmarshalJSON(b []byte) error {
	var f struct {
		Type     string       `json:"type" oneof:"none password token nkey creds"`
		Username string       `json:"username"`
		Password specs.Secret `json:"password"`
		Token    specs.Secret `json:"token"`
		Seed     specs.Secret `json:"seed"`
		Creds    specs.Secret `json:"creds"`
	}
	decodeErr := specs.Decode(b, &f)
	if decodeErr != nil && !cluster.IsTolerated(decodeErr) || f.Type == "" {
		return cmp.Or(decodeErr, specs.Invalid("type", "is missing; it selects the authentication method"))
	}
	required := map[string]string{authPassword: "password", authToken: "token", authNkey: "seed", authCreds: "creds"}[f.Type]
	*a = Auth{kind: f.Type, username: f.Username}
	if f.Type == authNone {
		*a = Auth{}
	}
	errs := []error{decodeErr, specs.InvalidIf((f.Type == authPassword) != (f.Username != ""), "username",
		fmt.Sprintf("belongs to the type %q, which needs it", authPassword))}
	for _, given := range []struct {
		name   string
		secret specs.Secret
	}{{"password", f.Password}, {"token", f.Token}, {"seed", f.Seed}, {"creds", f.Creds}} {
		switch missing := given.secret == (specs.Secret{}); {
		case given.name == required && missing:
			errs = append(errs, specs.Invalid(required, `is missing; use {"from_env": …} or {"from_file": …}`))
		case given.name == required:
			a.secret = given.secret
		case !missing:
			errs = append(errs, specs.Invalid(given.name, fmt.Sprintf("is set, but the type is %q", f.Type)))
		}
	}
	return errors.Join(errs...)
}

// apply reads the secret, adds it to sent, and sets the credentials in o. Its errors contain no secrets.
func (a *Auth) apply(o *nats.Options, sent *secrets.Set) error {
	secret, err := a.secret.Read()
	if err != nil {
		return fmt.Errorf("authenticate: %w", err)
	}
	sent.Add("auth", secret)
	switch a.kind {
	case authPassword:
		o.User, o.Password = a.username, secret
	case authToken:
		o.Token = secret
	case authNkey:
		pair, err := nkeys.FromSeed([]byte(secret))
		if err != nil {
			return fmt.Errorf("authenticate: read auth.seed as the seed of a user's nkey (SU…): %w", err)
		}
		o.Nkey, err = pair.PublicKey()
		if err != nil {
			return fmt.Errorf("authenticate: read auth.seed: %w", err)
		}
		o.SignatureCB = pair.Sign
	case authCreds:
		jwt, err := nkeys.ParseDecoratedJWT([]byte(secret))
		if err != nil {
			return fmt.Errorf("authenticate: read auth.creds as a .creds file: %w", err)
		}
		pair, err := nkeys.ParseDecoratedUserNKey([]byte(secret))
		if err != nil {
			return fmt.Errorf("authenticate: read auth.creds as a .creds file: %w", err)
		}
		o.UserJWT = func() (string, error) { return jwt, nil }
		o.SignatureCB = pair.Sign
	}
	return nil
}
