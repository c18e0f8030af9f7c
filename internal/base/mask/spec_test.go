package mask

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"
)

// shownSpecs have no secret, or only references to secrets.
var shownSpecs = []string{
	`{"url":"ws://h:1/p","weight":12345678901234567890,"a":"<&>\u00fc","subscribe":[{"op":"subscribe","args":{"z":1.0,"a":1e3}},"{\"op\" : 1}","{broken"]}`,
	`{"url":"https://abc123def456.example/v1/accounts/12345678/orders?page=1&since=2026-01-31T12%3A00%3A00Z&symbols=BTC-USD,tBTCUSD&sortBy=userId&flag"}`,
	`{"url":"wss://h:9443/ws/btcusdt@depth20@100ms/BTC-27DEC24-50000-C?v=10&encoding=json&country_code=DE","query":{"page":"1","q":"red shoes"}}`,
	`{"url":"https://h/bot${secret:bot}/x?key=${secret:key}&token=${secret:t}&page=2","secrets":{"key":{"from_env":"API_KEY_2"},"t":{"from_file":"/run/secrets/feed-1/token"}}}`,
	`{"headers":{"Authorization":{"from_env":"TOKEN"},"X-Token":"Bearer ${secret:t}","X-Env":"prod"},"query":{"key":"${secret:key}"}}`,
	`{"auth":{"type":"basic","username":"bob","password":{"from_env":"PASSWORD"}},"reconnect":{"on_auth_failure":"5m"},"tls":{"key_file":"/etc/tls.key"}}`,
	`{"auth":{"type":"api_key","header":"X-Api-Key","value":{"from_env":"KEY"}},"network":{"proxy":"http://bob@proxy:3128"}}`,
	`{"auth":{"type":"oauth2_client_credentials","token_url":"https://h/oauth2/v2.0/token","client_id":"0oa1b2c3d4e5f6g7h8i9","scopes":["read"],"style":"body"}}`,
	`{"auth":{"type":"login","token":"data.access_token","prefix":"Token ","lifetime":"1h","headers":{"Accept":"text/xml"},` +
		`"body":"grant_type=refresh_token&refresh_token=${secret:refresh}&client_id=shop"},"url_from":{"auth":{"token":"cookies"}}}`,
	`{"subscribe":[{"token":"${jwt({\"sub\": {\"a\": 1}}, secret.key)}"},"CONNECT\nlogin:bob\npasscode:${secret:p}\n\n\u0000","<Login><Password>${secret:p}</Password></Login>"]}`,
	`{"filter":"data.token == 'BTC' && (data.auth ? data.pass : false)","transform":"{token: data.token, auth: true, sum: data.sha256sum}"}`,
	`{"url":"https://h/v1beta1/k8s-sigs?sort_key=created&max_tokens=1000","query":{"pageToken":"start"},"password_env":"PGPASS"}`,
	`{"a":"query($token: String!, $key: ID) { pool(token: $token, key: $key) { id } }","env":[{"name":"USER","value":"bob"}],"args":["-v","bob"]}`,
	`{"key":"auth:events","stream":"user:token:1","url":"redis://default@auth:6379/0","author":"bob","passive":"yes"}`,
	`{"signing":{"value":"t={timestamp},sig={signature}","keys":[{"secret":{"from_env":"KEY"},"not_after":"2027-01-01T00:00:00Z"}]}}`,
}

func TestSpecShowsWhatIsNoSecret(t *testing.T) {
	for _, spec := range shownSpecs {
		if got, fields, err := Spec([]byte(spec)); string(got) != spec || fields != nil || err != nil {
			t.Errorf("got %s with the fields %q and error %v, want it unchanged:\n%s", got, fields, err, spec)
		}
	}
	for _, bad := range []string{"", "{}{}", "nil", "{ttl:60}"} {
		if _, _, err := Spec([]byte(bad)); err == nil {
			t.Errorf("%q is accepted, want an error", bad)
		}
	}
}

// maskedSpecs have their secrets between « and ».
var maskedSpecs = map[string]string{
	`{"url":"https://h/ping/«550e8400-e299-41d4-a716-446655440000»"}`:                                                           "url",
	`{"env":[{"name":"DB_PASSWORD","value":"«Summer24!»"}],"args":["--password","«Summer24!»","shop"],"dbpass":"«word»"}`:       "env[0].value args[1] dbpass",
	`{"a":"<p name=\"pwd\" value=\"«word»\"/><p name='pwd'>«word»</p><name>pwd</name><value><string>«word»</string></value>"}`:  "a",
	`{"a":"Content-Disposition: form-data; name=\"password\"\r\n\r\n«word»\r\n--end","b":"35=A|553=bob|554=«word»|10=1"}`:       "a b",
	`{"headers":{"X-Env":"prod","Authorization":"«Bearer abc»","X-Api-Key":"«1»"},"access_token":"«t»"}`:                        "headers.Authorization headers.X-Api-Key access_token",
	`{"subscribe":[{"op":"login","user":"bob","pwd":"«horse»","userPass":"«horse»"}]}`:                                          "subscribe[0].pwd subscribe[0].userPass",
	`{"auth":{"type":"api_key","value":"«word»","more":["«a»",true,""]}}`:                                                       "auth.value auth.more[0]",
	`{"secrets":{"url":"«word»","auth":{"type":"«word»"}},"auth":"«word»"}`:                                                     "secrets.url secrets.auth.type auth",
	`{"auth":{"username":"«sk_live_4eC39HqLyjWDarjt»"},"token":{"from_env":"«4eC39HqLyjWDarjtT1zd»"}}`:                          "auth.username token.from_env",
	`{"query":{"key":"«word»","a":"«q7Zx»"},"key":"«Tr0ub!4dor»","args":["«q7Zx9Lm2»"]}`:                                        "query.key query.a key args[0]",
	`{"url":"wss://u:«p@w»@h/p?token=«abc»&v=2&key=«word»&id=«9f8e7d6c»&«9f8e7d6c5b»"}`:                                         "url",
	`{"url":"https://«k3y9z»@h/services/«T024BE7LD»/«bot1:AAHdqTcvCH1v»/in"}`:                                                   "url",
	`{"body":"user=bob&password=«Tr0ub%214dor; x»&next=1"}`:                                                                     "body",
	`{"body":"password=«horse battery»&data=«%7B%22pwd%22%3A%22horse%22%7D»"}`:                                                  "body",
	`{"body":"<a:Auth><User>bob</User><a:Password Type=\"text\">\n «Tr0ub!4dor#3»\n</a:Password></a:Auth>"}`:                    "body",
	`{"body":"<Pass>«<![CDATA[a<b]]>»</Pass><Login user='bob' password='«a b»'/>"}`:                                             "body",
	`{"subscribe":["CONNECT\nlogin:bob\npasscode:«horse, battery»\n\n","PASS «oauth:horse»"]}`:                                  "subscribe[0] subscribe[1]",
	`{"subscribe":["{\"op\": \"login\", \"token\": \"«abc»\"}","LOGIN «sk_live_4eC39HqLyjWDarjt» now"]}`:                        "subscribe[0].token subscribe[1]",
	`{"subscribe":["42[\"auth\",{\"token\":\"«a\\\"b»\",\"pin\":«1234»}]","a[\"{\\\"pwd\\\":\\\"«x»\\\"}\"]"]}`:                 "subscribe[0] subscribe[1]",
	`{"query":"mutation { login(user: \"bob\", password: \"«horse»\") { token } }"}`:                                            "query",
	`{"a":"jdbc:sqlserver://db:1433;user=sa;password=«horse»;encrypt=true","b":"Server=db;Pwd={«a;b=c»};User Id=sa"}`:           "a b",
	`{"a":"host=db password=«horse battery» dbname=shop","b":"Password=«horse»;User Id=sa"}`:                                    "a b",
	`{"a":"bob:«h@rse»@tcp(db:3306)/shop","b":"jdbc:oracle:thin:scott/«tiger»@db:1521/x","c":"postgres://bob:«a/b#c»@db/shop"}`: "a b c",
	`{"url":"https://h/?sig=${hmac_sha256('«4eC39HqLyjWDarjt»', 'a')}","token":"«k3y9z${secret:a}»"}`:                           "url token",
}

// splitCase returns the spec of a key of maskedSpecs, as it is written and as it is shown.
func splitCase(marked string) (spec, shown string) {
	for part := range strings.SplitSeq(marked, "»") {
		before, value, isSecret := strings.Cut(part, "«")
		if spec, shown = spec+before+value, shown+before; isSecret {
			shown += Placeholder
		}
	}
	return spec, shown
}

func TestSpecMasksSecrets(t *testing.T) {
	for marked, wantFields := range maskedSpecs {
		spec, want := splitCase(marked)
		got, fields, err := Spec([]byte(spec))
		if string(got) != want || strings.Join(fields, " ") != wantFields || err != nil {
			t.Errorf("%s is shown as\n%s with the fields %q and error %v, want\n%s with %q", spec, got, fields, err, want, wantFields)
		}
		if field := Find(got); !strings.HasPrefix(wantFields, field) || field == "" {
			t.Errorf("Find returns %q for %s, want the first of %q", field, got, wantFields)
		}
	}
	if got, _, _ := Spec([]byte("\ufeff" + `{"pin": 1234, "port": 1234}`)); string(got) != `{"pin": "xxxxx", "port": 1234}` {
		t.Errorf("got %s, want only the pin masked", got)
	}
}

func TestListSecrets(t *testing.T) {
	values, references := ListSecrets(`{"url":"ws://h/?token=abc","a":{"from_env":"A"},"auth":{"password":{"from_file":"/p"},"token":"Bearer t"}}`)
	if want := []string{"abc", "Bearer t"}; !slices.Equal(values, want) {
		t.Errorf("got the values %q, want %q", values, want)
	}
	if want := []Reference{{"A", false}, {"/p", true}}; !slices.Equal(references, want) {
		t.Errorf("got the references %v, want %v", references, want)
	}
}

// The paths of the masked fields don't grow with the square of a spec.
func TestSpecNamesFewFields(t *testing.T) {
	spec := strings.Repeat(`{"pwd":"a","`+strings.Repeat("n", 20)+`":`, 5000) + "1" + strings.Repeat("}", 5000)
	got, fields, err := Spec([]byte(spec))
	if size := len(strings.Join(fields, "")); err != nil || size > 30_000 || bytes.Contains(got, []byte(`"a"`)) {
		t.Errorf("got %d bytes of paths and error %v, want at most 30,000 and every value masked", size, err)
	}
}

func TestFind(t *testing.T) {
	for spec, want := range map[string]string{
		`{"url":"wss://a.example/ws/xxxxx"}`:        "url",
		`{"url":"wss://a.example/?a=xxxxx&b"}`:      "url",
		`{"url":"wss://xxxxx@a.example/"}`:          "url",
		`{"url":"wss://a.example/#xxxxx"}`:          "url",
		`{"headers":{"A":"Bearer xxxxx.xxxxx"}}`:    "headers.A",
		`{"subscribe":[1e999,{"key":"xxxxx"}]}`:     "subscribe[1].key",
		`{"body":"{\"token\":\"xxxxx\"}"}`:          "body",
		`{"a":"[\"one\\nxxxxx\"]"}`:                 "a",
		`{"url":"ws://xxxxx:${secret:p}@h"}`:        "url",
		`{"dsn":"user=sa;password=xxxxx;a=b"}`:      "dsn",
		`{"url":"wss://xxxxx.example/xxxxxx"}`:      "",
		`{"a":"sk_xxxxx","b":"xxxxx-1","xxxxx":""}`: "",
		`{"a":"\u0078xxxx"}`:                        "",
	} {
		if got := Find([]byte(spec)); got != want {
			t.Errorf("%s: found %q, want %q", spec, got, want)
		}
	}
}

// FuzzSpec checks that a masked spec is either unchanged, or rejected if it is put.
func FuzzSpec(f *testing.F) {
	for _, spec := range shownSpecs {
		f.Add(spec)
	}
	for marked := range maskedSpecs {
		spec, _ := splitCase(marked)
		f.Add(spec)
	}
	f.Fuzz(func(t *testing.T, text string) {
		quoted, _ := json.Marshal(map[string]string{"a": text})
		for _, spec := range [][]byte{[]byte(text), quoted} {
			spec, err := Normalize(spec)
			if err != nil || !bytes.HasPrefix(spec, []byte(`{"a`)) || bytes.Contains(spec, []byte(Placeholder)) {
				continue
			}
			shown, fields, _ := Spec(spec)
			if !json.Valid(shown) || fields == nil && !bytes.Equal(shown, spec) {
				t.Fatalf("%s is shown as %s with the fields %q", spec, shown, fields)
			}
			if fields != nil && Find(shown) == "" {
				t.Fatalf("%s is shown as %s, in which Find sees no mask", spec, shown)
			}
		}
	})
}
