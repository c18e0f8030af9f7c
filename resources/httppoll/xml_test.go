package httppoll

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/control"
)

func parseXML(body string) (any, error) {
	return readXML([]byte(body), xmlRules{group: groupByNamespace})
}

// xmlCases are documents with the JSON of their root element, or "" if they are malformed.
var xmlCases = map[string]string{
	`<r><i:t>1</i:t><t>2</t><i:d>3</i:d></r>`:                  `{"d":"3","i:t":"1","t":"2"}`,
	`<r><i:t>1</i:t><m:t>2</m:t></r>`:                          `{"i:t":"1","m:t":"2"}`,
	`<a:r><m:t>1</m:t><a:t>2</a:t></a:r>`:                      `{"m:t":"1","t":"2"}`,
	`<r xmlns="u" xmlns:a="u"><t>1</t><a:t>2</a:t></r>`:        `{"t":["1","2"]}`,
	`<r><t xmlns="u">1</t><t>2</t></r>`:                        `{"t":"2","{u}t":"1"}`,
	`<r id="1" x:id="2" xml:lang="en"/>`:                       `{"@id":"1","@lang":"en","@x:id":"2"}`,
	`<r n=1>&eacute; & &what;<![CDATA[<]]></r><!-- cached -->`: `{"#text":"é & &what;<","@n":"1"}`,
	`<r><d>a<br>b</d><d>c</d></r><script src="s"></script>`:    `{"d":[{"#text":"a\nb","br":"b"},"c"]}`,
	`<r><item>1</p></item><item>2</item></r>`:                  "",
	`<r><item>1<item>2</item></r>`:                             "",
	`<r><item>1</item><br><item>2</item></r>`:                  "",
	`<r><item>1</item>`:                                        "",
	`<!DOCTYPE r [<!ENTITY e '"x"'>]><r a="&e;"/>`:             `{"@a":"\"x\""}`,
	`<r/><r/>`: "",
	`<r/></r>`: "",
	`text`:     "",
}

func TestXMLStructure(t *testing.T) {
	for doc, want := range xmlCases {
		value, err := parseXML(doc)
		got, _ := scan.EncodeJSON(value)
		if (err != nil) != (want == "") || err == nil && string(got) != `{"r":`+want+`}` {
			t.Errorf("%s: %s, %v; want %s", doc, got, err, want)
		}
	}
}

// A document is either refused, or all its elements are in the result.
func FuzzXML(f *testing.F) {
	for doc := range xmlCases {
		f.Add([]byte(doc))
	}
	f.Fuzz(func(t *testing.T, doc []byte) {
		value, err := readXML(doc, xmlRules{group: groupByNamespace})
		if doc, _ = repairXML(doc, false); err != nil || bytes.Contains(doc, []byte("script")) {
			return
		}
		decoder, tags := xml.NewDecoder(bytes.NewReader(doc)), 0
		decoder.Strict = false
		for token, err := decoder.RawToken(); err == nil; token, err = decoder.RawToken() {
			if _, ok := token.(xml.StartElement); ok {
				tags++
			}
		}
		if got := countElements(value) - 1; got < tags {
			t.Errorf("%q: %d of %d elements", doc, got, tags)
		}
	})
}

func countElements(v any) (n int) {
	if list, ok := v.([]any); ok {
		for _, element := range list {
			n += countElements(element)
		}
		return n
	}
	members, _ := v.(map[string]any)
	for name, member := range members {
		if name[0] != '@' && name != "#text" {
			n += countElements(member)
		}
	}
	return n + 1
}

func TestOptionsInEveryFormat(t *testing.T) {
	rig := newRig(t)
	const inXML, inLines = `"format": "xml", `, `"format": "jsonl", `
	const items, one, two = inXML + `"emit": "items", `, `<l><i><n>1</n><t>1</t></i></l>`, `<l><i><n>1</n><t>1</t></i><i><n>2</n></i></l>`
	touch := strings.NewReplacer("<t>1", "<t>2").Replace
	for i, c := range []struct{ fields, bodies, counts, problem, cursor string }{
		{inXML + `"hash_ignore": ["l.i.*.t"]`, one + "|" + touch(one) + "|" + two + "|" + touch(two), "1010", "", ""},
		{inXML + `"hash_ignore": ["l.i.t"]`, one + "|" + touch(one) + "|" + two + "|" + touch(two), "1010", "", ""},
		{inXML + `"hash_ignore": ["p.b"]`, `<p>up at <b>1</b></p>|<p>up at <b>2</b></p>|<p>down at <b>2</b></p>`, "101", "", ""},
		{inXML + `"emit": "changed"`, `<a b="1" c="2"/>|<a c="2" b="1"></a><!-- -->|<a>`, "100", "unexpected EOF", ""},
		{inLines + `"hash_ignore": ["t", "*.u"]`, `{"t":1} {"u":1}|{"t":2} {"u":2}|{"t":2} {"n":1}`, "101", "", ""},
		{inLines + `"emit": "always"`, `1|1 {`, "10", "value 2", ""},
		{inLines + `"error": "last(data).error"`, `1 {"error":"busy"}`, "0", "busy", ""},
		{`"hash_ignore": ["t"]`, one, "1", "not JSON", ""},
		{items + `"items": "data.l.i", "hash_ignore": ["t"]`, `<l/>|<l n="0"> </l>|` + one + "|" + touch(two), "0011", "", ""},
		{items + `"items": "data.l.i", "cursor": {"param": "c", "extract": "first(data.l.i)?.n"}`, one + "|<l/>", "10", "", "1"},
		{items + `"items": "data.l.i", "cursor": {"param": "c", "extract": "data.l.i.n"}`, one, "1", "", "1"},
		{items + `"items": "filter(data.l.i, .n == '1')"`, one + "|" + two + "|<l/>", "100", "", ""},
		{items + `"items": "data.l"`, `<l/>`, "0", "", ""},
		{items + `"items": "data.l.i"`, `<html/>`, "0", "read items", ""},
		{items + `"items": "data.l.i", "error": "data.fault"`, `<fault>busy</fault>`, "0", "busy", ""},
		{items + `"items": "data.l.i", "pagination": {"type": "page", "param": "p", "next": "data.l.more"}`, `<l><more>false</more></l>`, "0", "", ""},
		{items + `"items": "data.l.i", "id": "data.m"`, two + "|<l/>", "20", "spelling", ""},
		{items + `"items": "data.l.i", "id": "string(data.m)"`, two, "2", "spelling", ""},
		{items + `"items": "data.l.i", "id": "data.m.n"`, two, "2", "evaluate id: cannot fetch", ""},
	} {
		s, id, counts := serve(t, nil), fmt.Sprint("case", i), ""
		h := rig.startPoller(id, s.spec(t, ", "+c.fields))
		for body := range strings.SplitSeq(c.bodies, "|") {
			s.setHandler(respondWith(body))
			if counts += fmt.Sprint(len(rig.pollData(h))); c.problem == "" {
				rig.expectState(id, control.StateReady, "")
			}
		}
		if err := rig.state(id).Err; counts != c.counts || h.store.record.Cursor != c.cursor || !strings.Contains(fmt.Sprint(err), c.problem) {
			t.Errorf("%s: %s messages, cursor %q, %v; want %s, %q, %s", c.fields, counts, h.store.record.Cursor, err, c.counts, c.cursor, c.problem)
		}
	}
}

// The hashes are those that the previous rules gave.
func TestLegacyHashes(t *testing.T) {
	rig := newRig(t)
	feed := "<l>" + strings.Repeat(" ", 1024) + `<i><t>é</t><x:t>1</x:t></i></l>`
	for id, c := range map[string]struct{ fields, body, hash string }{
		"items": {`, "format": "xml", "emit": "items", "items": "data.l.i", "id": "data.t"`, feed, "fc13dc44a9a1ab11f7348086d0b2c837"},
		"xml":   {`, "format": "xml"`, feed, "fff78e766fe70ac28146748455fda0f2"},
		"jsonl": {`, "format": "jsonl"`, "1\n\"é\"\n", "bccf9d6c6ff0b3804cef01623899b26e"},
	} {
		s := serve(t, respondWith(""))
		h := rig.startPoller(id, s.spec(t, c.fields))
		rig.pollData(h)
		old := h.store.record
		old.OwnFrom, old.Reading = 0, ""
		old.Hashes, old.Print, old.Content = 0, c.hash, c.hash
		if err := h.store.saveRecord(old, []uint64{hashKey(c.hash)}); err != nil {
			t.Fatal(err)
		}
		for i, body := range []string{c.body, c.body, strings.Replace(c.body, "é", "e", 1)} {
			s.setHandler(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", "application/xml")
				fmt.Fprint(w, body)
			})
			if got := rig.pollData(rig.startPoller(id, s.spec(t, c.fields))); len(got) != i/2 {
				t.Errorf("%s: poll %d delivered %v", id, i, got)
			}
		}
	}
}
