package mask

import (
	"slices"
	"strings"
	"unicode"
)

// secrecy is what a name says about its value.
type secrecy int

const (
	harmless secrecy = iota
	suspect          // the name is often used for other values, as "key" is; its value is shown if that is plain
	likely           // the name is sometimes used for other values, as "token" is
	secret
)

// The names of secrets, for members, headers, parameters and XML elements alike.
var (
	// secretParts may be anywhere in a name, whose case and punctuation are ignored: X-Api-Key, api_key, apiKey.
	secretParts = []string{
		"passw", "passphrase", "passcode", "pwd", "secret", "apikey", "accesskey", "privatekey", "credential",
		"authoriz", "authoris", "authentication", "authkey", "authcode", "cookie", "signature", "bearer", "assertion",
		"accesstoken", "refreshtoken", "authtoken", "apitoken",
	}
	// secretWords must be a whole word of a name, or they would match "author" and "passive".
	secretWords = []string{"auth", "oauth", "pass", "pw", "creds", "jwt", "otp", "pin", "psk", "sig"}
	// suspectEndings are at the end of a name.
	suspectEndings = []string{"key", "keys", "seed", "session", "sessionid", "sid", "ticket", "appid"}
	// ordinaryPrefixes begin the name of a token or key that is no secret: max_tokens, sort_key.
	ordinaryPrefixes = []string{"max", "min", "page", "next", "sort", "group", "partition", "routing", "cache", "public"}
	// descriptiveWords end a name that says something about a secret: token_url, on_auth_failure.
	descriptiveWords = []string{
		"url", "uri", "endpoint", "file", "path", "env", "name", "type", "method", "mode", "version", "header", "param", "field",
		"timeout", "interval", "lifetime", "ttl", "failure",
	}
	// authSettings are the members of an "auth" object that are no secrets. All others are.
	authSettings = []string{
		"type", "username", "client_id", "url", "token_url", "scopes", "audience", "style", "header", "prefix", "headers", "body", "lifetime",
	}
)

// classifyName returns what a name says about its value.
func classifyName(name string) secrecy {
	words := splitName(name)
	if len(words) == 0 || slices.Contains(descriptiveWords, words[len(words)-1]) {
		return harmless
	}
	letters := strings.Join(words, "")
	switch {
	case slices.ContainsFunc(secretParts, func(part string) bool { return strings.Contains(letters, part) }),
		slices.ContainsFunc(words, func(word string) bool { return slices.Contains(secretWords, word) }):
		return secret
	case slices.Contains(ordinaryPrefixes, words[0]):
	case strings.Contains(letters, "token"), strings.HasSuffix(letters, "pass"):
		return likely
	case slices.ContainsFunc(suspectEndings, func(ending string) bool { return strings.HasSuffix(letters, ending) }):
		return suspect
	}
	return harmless
}

// splitName returns the words of a name in lower case. They are separated by anything but letters, or begin with a
// capital, as in userPass.
func splitName(name string) []string {
	var spaced strings.Builder
	spaced.Grow(len(name))
	afterLower := false
	for _, r := range name {
		if afterLower && unicode.IsUpper(r) {
			spaced.WriteByte(' ')
		}
		afterLower = unicode.IsLower(r)
		spaced.WriteRune(unicode.ToLower(r))
	}
	return strings.FieldsFunc(spaced.String(), func(r rune) bool { return !unicode.IsLetter(r) })
}
