package source

import (
	"encoding/json"
	"errors"
	"testing"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

// buildSpec returns the spec that a source with the given expression makes of an entry with the id a and the member x.
// The entry has unused members that must not matter. plain is the result of the expression alone.
func buildSpec(t *testing.T, expression, x string) (spec, plain string, err error) {
	t.Helper()
	raw, _ := json.Marshal(map[string]string{"url": "https://example.com/", "kind": "custom", "spec": expression})
	s, err := newRunner(kindenv.Offline(), "custom").readSpec(raw)
	if err != nil {
		t.Fatalf("%s: %v", expression, err)
	}
	entry := []byte(`{"id": "a", "x": ` + x + `, "note": "${secret:k} {id}", "unused": {"from_env": "K"}, "from_env": "K"}`)
	data, err := scan.ParseExact(entry)
	if err != nil {
		t.Fatalf("%s: %v", x, err)
	}
	value, err := s.Template.Eval(specEnv{idEnv{data}, "a"})
	if err != nil {
		t.Fatalf("%s with %s: %v", expression, x, err)
	}
	want, _ := scan.EncodeJSON(value)
	_, got, err := s.parseEntry(entry)
	return string(got), string(want), err
}

func TestValuesBecomeNoPlaceholders(t *testing.T) {
	for _, c := range [][2]string{
		{`{query: {name: data.x}}`, `"${secret:k}"`},
		{`{query: {name: data.x, key: '${secret:k}'}}`, `"${secret:k}"`},
		{`{body: data.x}`, `{"a": [{"b": "${token}"}]}`},
		{`{body: data.x}`, `{"${secret:k}": 1}`},
		{`{body: data.x}`, `"\u0024\u007bsecret:k}"`},
		{`{body: '$' + data.x}`, `"{secret:k}"`},
		{`{body: data.x + '{secret:k}'}`, `"$"`},
		{`{body: data.x[0] + data.x[1]}`, `["$", "{secret:k}"]`},
		{`{body: data.x + '${secret:k}'}`, `"a$"`},
		{`{body: fromBase64(data.x)}`, `"JHtzZWNyZXQ6a30="`},
		{`{body: '${' + data.x + '}', key: '${secret:k}'}`, `"secret:k"`},
		{`{body: '{"a": "' + data.x + '", "k": "${secret:k}"}'}`, `"\\u0024\\u007Bsecret:k}"`},
		{`{body: '${cursor ?? "' + data.x + '"}'}`, `"\" + secret.k + \""`},
		{`{body: '${cursor ?? ' + data.x + '}'}`, `"secret.k"`},
		{`{body: '{"a": "${cursor ?? \'' + data.x + '\'}"}'}`, `"\\u0027 + token + \\u0027"`},
		{`{body: replace('${sha256("X")}', 'X', data.x)}`, `"\") + secret.k + (\""`},
		{`{headers: {Name: data.x}}`, `{"from_env": "K"}`},
		{`{headers: {Name: data.x, Key: {from_env: 'K'}}}`, `{"from_env": "K"}`},
		{`{headers: data.x}`, `{"Name": {"from_file": "/k"}}`},
		{`{headers: {Name: {(lower(data.x)): 'K'}}}`, `"FROM_ENV"`},
		{`{headers: fromJSON(data.x)}`, `"{\"Name\": {\"from\\u005fenv\": \"K\"}}"`},
		{`{headers: {Key: {from_file: '/keys/' + data.x}}}`, `"../platform"`},
		{`{sink: {topic: '{id}.' + data.x}}`, `"{id}"`},
		{`{sink: {event_type: 'a.' + data.x}}`, `"{data.owner}"`},
		{`{sink: {subject: 'a.' + data.x}}`, `"{lower(data.owner)}"`},
		{`{sink: {stream: '{' + data.x + '}'}}`, `"data.owner"`},
		{`{probe: {url: data.x}}`, `"https://example.com/{id}"`},
		{`{tls: data.x}`, `{"cert_file": "/c", "key_file": "/k"}`},
		{`data.x[0] in ['from_env'] ? {name: data.x[1]} : {}`, `["from_env", "${secret:k}"]`},
		{`data.x ?? {}`, `{"url": "${secret:k}"}`},
	} {
		if spec, _, err := buildSpec(t, c[0], c[1]); !errors.Is(err, errActiveValue) || spec != "" {
			t.Errorf("%s with %s: got %s, %v; want a refusal", c[0], c[1], spec, err)
		}
	}
}

func TestExpressionsWritePlaceholders(t *testing.T) {
	const whole = `{"url": "${secret:k}", "secrets": {"k": {"from_env": "K"}}}`
	for _, c := range [][2]string{
		{`{query: {name: data.x}}`, `"Ann's $5 {id} from_env"`},
		{`{body: data.x, key: 'Bearer ${secret:k}', literal: '$${a}'}`, `"{\"query\": \"{user{id}} costs $5\"}"`},
		{`{a: {from_env: 'KEY'}, b: {'from_env': 'KEY_' + id}, c: {from_file: '../keys/' + data.x}}`, `"b.pem"`},
		{`{a: {from_env: data.from_env}, b: fromJSON('{"from_env": "K"}')}`, `0`},
		{`{url: 'https://example.com/' + data.x + '?k=${secret:key_' + id + '}&t=${time.Unix()}'}`, `"it's"`},
		{`{key: "${jwt(secret.k, {sub: '" + data.x + "', a: {b: 1}})} ${secret." + id + "}"}`, `"jo+ann@example.com {1}"`},
		{`{key: '${resume.n ?? ' + string(data.x) + '} ${cursor ?? ' + toJSON(id) + '}'}`, `-12.5`},
		{`{body: toJSON({name: data.x, sign: '${sha256("<' + id + '")}'})}`, `"a \"b\""`},
		{`{body: '{"n": ${page}, "name": "' + data.x + '", "after": "${cursor}"}'}`, `"b"`},
		{`{body: replace(data.x, '${', '$${')}`, `"${secret:k}"`},
		{`{url: replace(data.x, '{id}', id) + '?k=${secret:k}'}`, `"https://example.com/{id}"`},
		{`{sink: {topic: '{kind}.{id}.{data.a ?? data.b}.${data.c}.' + data.x}, probe: {url: '/{id}'}}`, `"b"`},
		{`{sink: {stream: data.x + '.{{id}}'}}`, `"{tag}"`},
		{`{tls: {cert_file: '/certs/' + id, key_file: data.x}}`, `"/keys/a"`},
		{`{url: 'https://example.com/' + escapeURL(data.x) + '?k=${secret:k}', topics: [escapeTopic(data.x)]}`, `"${secret:k}$"`},
		{`data`, `0`},
		{`data.x`, whole},
		{` (data['x']?.y[0]) `, `{"y": [` + whole + `]}`},
	} {
		if spec, want, err := buildSpec(t, c[0], c[1]); err != nil || spec != want {
			t.Errorf("%s with %s: got %s, %v; want %s", c[0], c[1], spec, err, want)
		}
	}
}
