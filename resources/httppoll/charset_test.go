package httppoll

import (
	"encoding/binary"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/drm-cluster/drm/internal/control"
)

// Words in the charsets of their countries.
const (
	polish1250   = "\xa3\xf3d\x9f"    // Łódź
	russian1251  = "\xd1\xf2\xf3\xeb" // Стул
	japaneseSJIS = "\x93\x8c\x8b\x9e" // 東京
)

func encodeUTF16(order binary.ByteOrder, text string) string {
	encoded, _ := binary.Append(nil, order, utf16.Encode([]rune(text)))
	return string(encoded)
}

func respondAs(contentType, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", contentType)
		fmt.Fprint(w, body)
	}
}

func declare(label string) string { return `<?xml version="1.0" encoding = '` + label + `'?>` }

// The charset is the spec's, else the mark's, else UTF-8 if the body is valid in it, else the header's or the declaration's.
func TestDecodeBody(t *testing.T) {
	le := func(text string) string { return encodeUTF16(binary.LittleEndian, text) }
	be := func(text string) string { return encodeUTF16(binary.BigEndian, text) }
	for name, c := range map[string]struct{ spec, header, body, want, wantErr string }{
		"UTF-8":                       {body: strings.Repeat(" ", 2000) + "Łódź \ufffd", want: "Łódź \ufffd"},
		"Polish by the spec":          {spec: "windows-1250", header: "utf-8", body: polish1250, want: "Łódź"},
		"Russian by the header":       {header: "windows-1251", body: declare("utf-8") + russian1251, want: "Стул"},
		"Japanese by the declaration": {body: declare("Shift_JIS") + japaneseSJIS, want: "東京"},
		"Japanese in seven bits":      {header: "iso-2022-jp", body: "\x1b$B$$\x1b(B", want: "い"},
		"a name of the IANA":          {header: "cp850", body: "\x82", want: "é"},
		"two names of one charset":    {header: "cp1251", body: declare("windows-1251") + russian1251, want: "Стул"},
		"UTF-8 labelled as Latin-1":   {header: "ISO-8859-1", body: "é", want: "é"},
		"UTF-8 declared as Latin-1":   {body: declare("ISO-8859-1") + "é", want: "é"},
		"UTF-8 declared as UTF-16":    {body: declare("utf-16") + "é", want: "é"},
		"UTF-8 by another name":       {header: "utf8mb4", body: "é", want: "é"},
		"UTF-8 with its mark":         {spec: "windows-1252", body: byteOrderMark + "é", want: "é"},
		"the spec before valid UTF-8": {spec: "gbk", body: "é", want: "茅"},
		"ASCII in UTF-16":             {header: "utf-16le", body: le("<a/>"), want: "<a/>"},
		"the mark before the header":  {header: "latin1", body: byteOrderMark + "é", want: "é"},
		"the spec before the mark":    {spec: "windows-1250", body: byteOrderMark + polish1250, want: "Łódź"},
		"UTF-16 by the mark":          {header: "utf-8", body: be(byteOrderMark + "Стул \ufffd 😀"), want: "Стул \ufffd 😀"},
		"UTF-16 by the header":        {header: "utf-16be", body: be("<é>"), want: "<é>"},
		"UTF-16 by the spec":          {spec: "utf-16", body: le("東京"), want: "東京"},
		"utf-16 and one mark":         {spec: "utf-16", body: le(byteOrderMark + "é"), want: "é"},
		"utf-16 and the other mark":   {spec: "utf-16", body: be(byteOrderMark + "é"), want: "é"},
		"U+FFFD in GB 18030":          {spec: "gb18030", body: "\x84\x31\xa4\x37", want: "\ufffd"},

		"undeclared Polish":          {body: "a\n" + polish1250, wantErr: `line 2 of the body is not valid in "utf-8"`},
		"undeclared Russian":         {body: russian1251, wantErr: "line 1"},
		"undeclared Japanese":        {body: japaneseSJIS, wantErr: "line 1"},
		"UTF-8 by a wrong header":    {header: "utf-8", body: declare("latin1") + "\xe9", wantErr: "line 1"},
		"UTF-8 by a wrong spec":      {spec: "utf-8", header: "latin1", body: "\xe9", wantErr: "line 1"},
		"a byte without a meaning":   {spec: "windows-1251", body: "a\n\n\x98", wantErr: "line 3"},
		"half a character":           {spec: "shift_jis", body: japaneseSJIS[:3], wantErr: "line 1"},
		"odd UTF-16":                 {body: le(byteOrderMark+"a") + "b", wantErr: "line 1"},
		"half a surrogate pair":      {body: le(byteOrderMark+"\ufffd") + "\x3d\xd8a\x00", wantErr: "line 1"},
		"undeclared UTF-16LE":        {body: le("<a/>"), wantErr: "seems to be UTF-16"},
		"undeclared UTF-16BE":        {body: be("<a/>"), wantErr: "seems to be UTF-16"},
		"UTF-16 against the spec":    {spec: "windows-1251", body: le(byteOrderMark + "Стул"), wantErr: "seems to be UTF-16"},
		"UTF-32":                     {body: "\xff\xfe\x00\x00a\x00\x00\x00", wantErr: "binary"},
		"Latin-1 declared as UTF-16": {body: declare("utf-16") + "<a/>\xe9", wantErr: `not in "utf-16"`},
		"an unknown header":          {header: "utf8mb4", body: "\xe9", wantErr: `"utf8mb4" is unknown`},
		"an unknown declaration":     {body: declare("ansi") + "\xe9", wantErr: `"ansi" is unknown`},
		"two charsets":               {header: "ISO-8859-1", body: declare("windows-1251") + russian1251, wantErr: `"ISO-8859-1", but the XML declaration "windows-1251"`},
	} {
		s := spec{Format: formatXML, Charset: c.spec}
		doc, err := s.decodeBody([]byte(c.body), "text/xml; charset="+c.header)
		got := strings.TrimSpace(string(doc))
		if _, text, isDeclared := strings.Cut(got, "?>"); isDeclared {
			got = text
		}
		if c.wantErr == "" && (err != nil || got != c.want) {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
		if message := fmt.Sprint(err); c.wantErr != "" && (!strings.Contains(message, c.wantErr) || !strings.Contains(message, adviceCharset)) {
			t.Errorf("%s: got %q, %v; want an error with %q and the remedy", name, got, err, c.wantErr)
		}
	}
}

func TestUTF8IsNotCopied(t *testing.T) {
	body := []byte(byteOrderMark + "Łódź")
	if doc, err := new(spec).decodeBody(body, "text/csv; charset=UTF-8"); err != nil || &doc[0] != &body[len(byteOrderMark)] {
		t.Errorf("got a copy, or the error %v; want a part of the body", err)
	}
}

// A body that is invalid in its charset delivers nothing and advances nothing, so all of it arrives once charset is set.
func TestInvalidBodyWaitsForCharset(t *testing.T) {
	const item, cursor = `{"n":"Łódź"}`, `, "emit": "items", "cursor": {"param": "after", "extract": "headers.etag"}`
	rig := newRig(t)
	for id, c := range map[string]struct{ fields, contentType, body, want string }{
		"json":      {cursor, "application/json", `[{"n":"#"}]`, item},
		"jsonl":     {cursor + `, "format": "jsonl", "stream": "never"`, "text/plain", `{"n":"#"}`, item},
		"xml":       {cursor + `, "format": "xml"`, "text/xml", "<n>#</n>", item},
		"csv":       {cursor + `, "format": "csv"`, "text/csv", "n\n#", item},
		"diff":      {`, "format": "csv", "emit": "diff", "id": "data.n"`, "text/csv", "n\n#", item},
		"changed":   {"", "application/json", `{"n":"#"}`, item},
		"text":      {"", "text/plain; charset=utf-8", `{"n":"#"}`, item},
		"transform": {`, "transform": "{n: data}"`, "text/plain", "#", item},
	} {
		s := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("If-None-Match") != "" || r.URL.Query().Get("after") != "" {
				w.WriteHeader(http.StatusNotModified)
				return
			}
			w.Header().Set("ETag", `"1"`)
			respondAs(c.contentType, strings.Replace(c.body, "#", polish1250, 1))(w, r)
		})
		h := rig.startPoller(id, s.spec(t, c.fields))
		for range 2 {
			if got := rig.pollData(h); len(got) > 0 {
				t.Errorf("%s: got %v; want nothing", id, got)
			}
			rig.expectState(id, control.StateBackingOff, adviceCharset)
		}
		h = rig.startPoller(id, s.spec(t, c.fields+`, "charset": "windows-1250"`))
		if got := rig.pollData(h); len(got) != 1 || !strings.Contains(got[0], c.want) {
			t.Errorf("%s: with charset, got %v; want %s", id, got, c.want)
		}
	}
}

// A file that is passed on unparsed arrives as it is, and so does XML, whose declaration must stay true.
func TestBytesArePassedOn(t *testing.T) {
	rig := newRig(t)
	for id, c := range map[string]struct{ fields, contentType, body, want string }{
		"image": {`, "filter": "status == 200"`, "image/png", "\x89PNG", "iVBORw=="},
		"pdf":   {"", "application/pdf;charset=UTF-8", "%\xe2\xe3", "JeLj"},
		"table": {"", "text/csv", polish1250, "o/Nknw=="},
		"xml":   {`, "format": "xml"`, "text/xml; charset=latin1", "<a>\xe9</a>", "PGE+6TwvYT4="},
	} {
		h := rig.startPoller(id, serve(t, respondAs(c.contentType, c.body)).spec(t, c.fields))
		if got := strings.Join(rig.pollData(h), " "); got != c.want {
			t.Errorf("%s: got %s (%v); want %s", id, got, rig.state(id).Err, c.want)
		}
	}
}
