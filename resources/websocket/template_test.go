package websocket

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/specs"
)

// A value cannot escape the JSON string that contains its placeholder. It keeps its type if the placeholder stands
// alone in an object, and is inserted unchanged elsewhere.
func TestTemplates(t *testing.T) {
	values := exprEnv{
		Data:   map[string]any{"id": `x","admin":true,"y":"`, "n": 7, "list": []any{1, "a"}},
		Resume: map[string]any{"seq": 41, "session": "s-1"},
	}
	secrets := map[string]specs.Secret{"token": specs.Literal(`hu"sh`)}
	var captured value
	if err := captured.UnmarshalText([]byte("data")); err != nil {
		t.Fatal(err)
	}
	whole := &spec{Secrets: secrets, Resume: &resumeSpec{Capture: map[string]value{"seq": captured, "session": captured, "none": captured}}}
	for _, c := range []struct{ spec, want string }{
		{`"ping"`, "ping"},
		{`""`, ""},
		{`"{\"op\":\"ping\"}"`, `{"op":"ping"}`},
		{`"{ \"op\" : 1 }"`, `{ "op" : 1 }`}, // a text without placeholders is unchanged
		{`"a ${data.n} b $${x} c"`, "a 7 b ${x} c"},
		{`"{\"ack\":\"${data.id}\"}"`, `{"ack":"x\",\"admin\":true,\"y\":\""}`},
		{`"{\"ack\":\"${data.n}\"}"`, `{"ack":"7"}`},
		{`"{\"seq\": ${resume.seq}}"`, `{"seq": 41}`}, // not JSON until it is rendered
		{`"{\"seq\": ${resume.none}}"`, `{"seq": null}`},
		{`{"ack": "${data.id}"}`, `{"ack":"x\",\"admin\":true,\"y\":\""}`},
		{`{"op": 6, "d": {"seq": "${resume.seq}"}}`, `{"op":6,"d":{"seq":41}}`},
		{`{"d": "${resume.none}", "${resume.session}": 1}`, `{"d":null,"s-1":1}`},
		{`["${data.list}", "n=${data.n}", "\u00fc\"${1}\\"]`, `[[1,"a"],"n=7","ü\"1\\"]`},
		{`{"token": "${secret:token}"}`, `{"token":"hu\"sh"}`},
		{`"AUTH ${secret:token}"`, `AUTH hu"sh`},
		{`{"a": "${ {'x': \"}\"}.x + '{' }"}`, `{"a":"}{"}`},
		{`{"a": "$${not}", "b": "${ len(resume.session) }"}`, `{"a":"${not}","b":3}`},
	} {
		var x template
		if err := json.Unmarshal([]byte(c.spec), &x); err != nil {
			t.Errorf("%s: %v", c.spec, err)
			continue
		}
		if err := whole.checkTemplate("send", x); err != nil {
			t.Errorf("%s: %v", c.spec, err)
		}
		if got, err := (filler{Values: sendEnv{exprEnv: values}, Secrets: whole.Secrets}).FillText(x); err != nil || got != c.want {
			t.Errorf("%s gave %s, %v; want %s", c.spec, got, err, c.want)
		}
	}
}

// A rendering error gives the reason, but reveals neither secrets nor data from the server.
func TestTemplateErrors(t *testing.T) {
	for text, want := range map[string]string{
		`7`:                    "expected a string, an object",
		`"${data.x"`:           "unclosed ${",
		`"${}"`:                "empty placeholder ${}",
		`"${message}"`:         "unknown name message",
		`{"a": "${secret:b}"}`: `uses ${secret:b}, which is not in "secrets"`,
		`{"a": "${resume.b}"}`: `uses resume.b, which is not in resume.capture; add it there, such as {"b": "data.b"}`,
		`{"a": "x${data.b}"}`:  "the value is nil",
		`"${data.a.b.c}"`:      "cannot fetch c",
	} {
		var x template
		err := json.Unmarshal([]byte(text), &x)
		if err == nil {
			err = (&spec{}).checkTemplate("send", x)
		}
		if err == nil {
			_, err = filler{Values: sendEnv{exprEnv: exprEnv{Data: map[string]any{"a": map[string]any{}}}}}.FillText(x)
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", text, err, want)
		}
	}
}

// A template is either rejected or can be rendered. A JSON template without placeholders keeps its value.
func FuzzTemplate(f *testing.F) {
	f.Fuzz(func(t *testing.T, raw []byte) {
		var made template
		literal := "x" + string(raw)
		err := made.UnmarshalText([]byte(strings.ReplaceAll(literal, "${", "$${")))
		if text, _ := made.Outline(); err != nil || len(made) != 1 || text != literal {
			t.Errorf("the literal %q is parsed as %q in %d parts, %v; want it unchanged in one", literal, text, len(made), err)
		}
		if !json.Valid(raw) || json.Unmarshal(raw, &made) != nil {
			return
		}
		text, err := made.Fill(sendEnv{Data: map[string]any{}}, nil)
		if err == nil && (raw[0] == '{' || raw[0] == '[') && !json.Valid([]byte(text)) {
			t.Errorf("%s is filled as %s, which is no JSON", raw, text)
		}
	})
}

func TestResumeURLIsLimited(t *testing.T) {
	s, err := readSpec([]byte(`{"url": "wss://x.example/", "resume": {"capture": {"id": "data.id"}, "url": "wss://x.example/${repeat(resume.id, 900000)}"}}`))
	if err != nil {
		t.Fatal(err)
	}
	rs := resumeState{spec: s.Resume}
	rs.latest.values = map[string]any{"id": "abc"}
	_, err = rs.resumeTarget(s, filler{Values: sendEnv{exprEnv: exprEnv{Resume: rs.values()}}})
	if want := "larger than 2 MiB"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %.200v, want %q", err, want)
	}
}
