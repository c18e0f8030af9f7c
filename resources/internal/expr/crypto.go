package expr

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"hash"
	"maps"
	"reflect"
	"strings"

	"github.com/expr-lang/expr/builtin"
	"github.com/expr-lang/expr/conf"
	"github.com/golang-jwt/jwt/v5"

	"github.com/drm-cluster/drm/internal/base/certs"
)

// addHashFuncs adds the functions that services require for signing logins and messages:
//
//	hmac_sha256(key, text), hmac_sha512(key, text), sha256(text), sha512(text)
//
// An optional last argument selects the encoding of the result: "base64" (the default), "hex", or "raw" for passing the
// result to another hash function.
func addHashFuncs(c *conf.Config) {
	text := reflect.TypeFor[string]()
	signature := func(args int) []reflect.Type {
		in := []reflect.Type{text, text, text}
		return []reflect.Type{
			reflect.FuncOf(in[:args], []reflect.Type{text}, false), reflect.FuncOf(in[:args+1], []reflect.Type{text}, false),
		}
	}
	add := func(name string, inputs int, sum func(args []string) []byte) {
		c.Functions[name] = &builtin.Function{Name: name, Types: signature(inputs), Func: func(args ...any) (any, error) {
			texts := make([]string, len(args))
			for i := range args {
				var ok bool
				texts[i], ok = args[i].(string)
				if !ok {
					return nil, errors.New(name + " accepts only strings; convert with string(…)")
				}
			}
			as := "base64"
			if len(args) > inputs {
				as = texts[inputs]
			}
			return encodeDigest(sum(texts), as)
		}}
	}
	for name, algorithm := range map[string]func() hash.Hash{"sha256": sha256.New, "sha512": sha512.New} {
		add(name, 1, func(args []string) []byte {
			h := algorithm()
			h.Write([]byte(args[0]))
			return h.Sum(nil)
		})
		add("hmac_"+name, 2, func(args []string) []byte {
			h := hmac.New(algorithm, []byte(args[0]))
			h.Write([]byte(args[1]))
			return h.Sum(nil)
		})
	}
}

// encodeDigest encodes sum as "base64", "hex" or "raw".
func encodeDigest(sum []byte, as string) (string, error) {
	switch as {
	case "base64":
		return base64.StdEncoding.EncodeToString(sum), nil
	case "hex":
		return hex.EncodeToString(sum), nil
	case "raw":
		return string(sum), nil
	}
	return "", errors.New(`the encoding of a hash must be "base64", "hex" or "raw"`)
}

// addJWTFunc adds jwt(key, claims) and jwt(key, claims, header), for services that require a token signed by the client
// (RFC 7519). The type of a private key selects the algorithm. Any other string is an HS256 secret.
func addJWTFunc(c *conf.Config) {
	text, object, pairs := reflect.TypeFor[string](), reflect.TypeFor[map[string]any](), reflect.TypeFor[map[any]any]()
	c.Functions["jwt"] = &builtin.Function{
		Name: "jwt",
		Types: []reflect.Type{
			reflect.FuncOf([]reflect.Type{text, pairs}, []reflect.Type{text}, false),
			reflect.FuncOf([]reflect.Type{text, pairs, object}, []reflect.Type{text}, false),
			reflect.FuncOf([]reflect.Type{text, object}, []reflect.Type{text}, false),
			reflect.FuncOf([]reflect.Type{text, object, object}, []reflect.Type{text}, false),
		},
		Func: withObjects(func(args ...any) (any, error) {
			key, isText := args[0].(string)
			claims, isObject := args[1].(map[string]any)
			header := map[string]any{}
			if len(args) == 3 {
				header, _ = args[2].(map[string]any)
			}
			if !isText || !isObject || header == nil {
				return nil, errors.New("jwt takes a key, an object of claims, and optionally an object of header fields")
			}
			return signJWT(key, claims, header)
		}),
	}
}

// signJWT returns a signed token with the given claims and extra header fields. Errors never include the key.
func signJWT(key string, claims, header map[string]any) (string, error) {
	method, signer := jwt.SigningMethod(jwt.SigningMethodHS256), any([]byte(key))
	if raw := parseRawEd25519(key, header["alg"] == jwt.SigningMethodEdDSA.Alg()); raw != nil {
		method, signer = jwt.SigningMethodEdDSA, raw
	} else if strings.Contains(key, "-----BEGIN") {
		private, err := parsePrivateKey([]byte(strings.ReplaceAll(key, `\n`, "\n"))) // as copied from a JSON key file
		if err != nil {
			return "", err
		}
		signer = private
		switch private := private.(type) {
		case *rsa.PrivateKey:
			method = jwt.SigningMethodRS256
		case ed25519.PrivateKey:
			method = jwt.SigningMethodEdDSA
		case *ecdsa.PrivateKey:
			curves := map[int]jwt.SigningMethod{256: jwt.SigningMethodES256, 384: jwt.SigningMethodES384, 521: jwt.SigningMethodES512}
			method = curves[private.Curve.Params().BitSize]
		}
	}
	if method == nil {
		return "", errors.New("jwt does not support this type of key")
	}
	if alg, isSet := header["alg"].(string); isSet && jwt.GetSigningMethod(alg) != nil && alg != method.Alg() {
		return "", errors.New("the alg of jwt does not fit the key, which signs with " + method.Alg() + "; for a key file in JSON, write fromJSON(key).private_key")
	}
	t := jwt.NewWithClaims(method, jwt.MapClaims(claims))
	maps.Copy(t.Header, header)
	return t.SignedString(signer)
}

// parseRawEd25519 returns the key whose seed and public key are given in base64, as Coinbase issues them, or nil. The
// public half distinguishes it from an HMAC secret, so a seed alone is accepted only with allowSeed.
func parseRawEd25519(text string, allowSeed bool) ed25519.PrivateKey {
	raw, err := base64.StdEncoding.DecodeString(strings.TrimSpace(text))
	if err != nil || len(raw) < ed25519.SeedSize {
		return nil
	}
	key := ed25519.NewKeyFromSeed(raw[:ed25519.SeedSize])
	if key.Equal(ed25519.PrivateKey(raw)) || allowSeed && len(raw) == ed25519.SeedSize {
		return key
	}
	return nil
}

// parsePrivateKey parses an ECDSA, RSA or Ed25519 private key in PEM format.
func parsePrivateKey(data []byte) (crypto.PrivateKey, error) {
	pem, _ := certs.PrivateKey(data) // without a key, every parser below fails
	if key, err := jwt.ParseECPrivateKeyFromPEM(pem); err == nil {
		return key, nil
	}
	if key, err := jwt.ParseRSAPrivateKeyFromPEM(pem); err == nil {
		return key, nil
	}
	if key, err := jwt.ParseEdPrivateKeyFromPEM(pem); err == nil {
		return key, nil
	}
	return nil, errors.New("the key of jwt is not an ECDSA, RSA or Ed25519 private key in PEM format")
}
