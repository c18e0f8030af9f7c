package placeholder

import (
	"encoding/xml"
	"errors"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/specs/secrets"
)

type pollEnv struct {
	Common
	Cursor string `expr:"cursor"`
}

// fillBody fills in source as a body under the type of a form.
func fillBody(t *testing.T, source string, f Filler[pollEnv]) string {
	t.Helper()
	parsed, err := ParseText[pollEnv]("body", source)
	err = errors.Join(err, specs.Decode([]byte(`{"plain": "a&b", "form": "p%40ss", "xml": "a&amp;b"}`), &f.Secrets))
	body, fillErr := f.FillBody(parsed, FormType)
	if err := errors.Join(err, fillErr, Check("body", parsed, f.Secrets)); err != nil {
		t.Fatalf("%s: %v", source, err)
	}
	return body
}

func FuzzReceivedValueArrivesUnchanged(f *testing.F) {
	for _, seed := range []string{"a%2Bb%3D", "a+b c", `<b c="d">&amp;'</b>`, "]]>", "a]]", "<![CDATA[", "&b=2"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		filler := Filler[pollEnv]{Values: pollEnv{Common{Token: "t" + value}, value}}
		if form, _ := url.ParseQuery(fillBody(t, "a=${cursor}&b=${token}", filler)); form.Get("a") != value || form.Get("b") != "t"+value {
			t.Errorf("the form has %q; want %q in both fields", form, value)
		}
		if !utf8.ValidString(value) || strings.ContainsFunc(value, func(r rune) bool { return !strconv.IsPrint(r) }) {
			return // XML can't carry all of these
		}
		var got struct {
			A    string `xml:",attr"`
			B, C string
		}
		body := fillBody(t, `<r A='${cursor}'><B><![CDATA[${cursor}]]></B><C>${cursor}</C></r>`, filler)
		if err := xml.Unmarshal([]byte(body), &got); err != nil || got.A != value || got.B != value || got.C != value {
			t.Errorf("%s has %q, %v; want %q in all places", body, got, err, value)
		}
	})
}

func TestWhatTheSpecEscapesIsNotEscapedTwice(t *testing.T) {
	for source, want := range map[string]string{
		"a=${secret:form}&b=${secret.form}":    "a=p%40ss&b=p%40ss",
		"${'a=' + cursor}":                     "a=<i/>%3D",
		"a=${replace(cursor, '/', '%2F')}":     "a=<i%2F>%3D",
		"<a>${secret:plain} ${secret:xml}</a>": "<a>a&amp;b a&amp;b</a>",
		"<a>${cursor == '' ? '' : '<b/>'}</a>": "<a><b/></a>",
		"<14>${cursor}":                        "<14><i/>%3D",
	} {
		if got := fillBody(t, source, Filler[pollEnv]{Values: pollEnv{Cursor: "<i/>%3D"}}); got != want {
			t.Errorf("%s: got %s, want %s", source, got, want)
		}
	}
}

func TestTokenIsFilledInAndHidden(t *testing.T) {
	const source = "a=${split(token, ':')[1]}&b=${token}&at=${request.time.Unix()}"
	f := Filler[pollEnv]{Values: pollEnv{Common: Common{Time: time.Unix(7, 0)}}, Hidden: secrets.NewSet(nil)}
	if got, want := fillBody(t, source, f), "a=0&b=%24%7Btoken%7D&at=7"; got != want {
		t.Errorf("before the login: got %s, want %s", got, want)
	}
	f.Values.Token = "user:sesame"
	if got, want := fillBody(t, source, f), "a=sesame&b=user%3Asesame&at=7"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got := f.Hidden.Hide("sesame has expired"); strings.Contains(got, "sesame") {
		t.Errorf("an error shows %q; want the part of the token masked", got)
	}
}
