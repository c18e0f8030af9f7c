package httppoll

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/lazy"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/polling"
)

const twoRows = `[{"n":"é","id":"01"},{"n":"b","id":"2"}]`

// csvCases are tables with their JSON, or with a part of their error.
var csvCases = [][2]string{
	{"n,id\né,01\nb,2", twoRows},
	{"\ufeffn;id\r\n\r\né;01\r\n;\r\nb;2\r\n", twoRows},
	{"n\tid\ré\t01\rb\t2\r", twoRows},
	{encodeUTF16(binary.LittleEndian, "\ufeffn\tid\r\né\t01\r\nb\t2"), twoRows},
	{encodeUTF16(binary.BigEndian, "\ufeffn|id\né|01\nb|2"), twoRows},
	{"sep=:\r\nn:id\r\né:01\r\nb:2", twoRows},
	{"n, id\né, \"01\"\nb, 2", twoRows},
	{"Sales, March\nn;id\né;01\nb;2", twoRows},
	{",Sales,,\n,,,\n,n,id,\n,é,01,\n,b,2", twoRows},
	{"# by a, b, c\nn,id\né,01,\nb,2,", twoRows},
	{"n,id\né,01\nn,id\nb,2", twoRows},
	{"List of teams\na,b\nx,y", `[{"a":"x","b":"y"}]`},
	{"Account:,42\n\nc,2020,2021\nx,1,2", `[{"c":"x","2020":"1","2021":"2"}]`},
	{"n;price, EUR\na;1,5", `[{"n":"a","price, EUR":"1,5"}]`},
	{"n,tags\n a ,b;c;d", `[{"n":" a ","tags":"b;c;d"}]`},
	{"a;b\n1;\"x\nc,d\ne,f\ng,h\"", `[{"a":"1","b":"x\nc,d\ne,f\ng,h"}]`},
	{"a,b\n5\" disk,\"x,y\"", `[{"a":"5\" disk","b":"x,y"}]`},
	{"a,,a,a_3\n1,2,3,4", `[{"a":"1","column_2":"2","a_3_3":"3","a_3":"4"}]`},
	{",a\nx,y", `[{"column_1":"x","a":"y"}]`},
	{"<A>,<B>\n1,2", `[{"<A>":"1","<B>":"2"}]`},
	{"# note\nn\na;b\n\"c,d\"", `[{"n":"a;b"},{"n":"c,d"}]`},
	{"n,id\né,01\nb,2\n\nSource: our office, Oslo, 2026\nEND", twoRows},
	{"n,id\né,01\nb,2\n2 rows exported\n", twoRows},
	{"a,b\n1,2\n\nNew York\n3,4", `[{"a":"1","b":"2"},{"a":"New York","b":""},{"a":"3","b":"4"}]`},
	{"a,b\n1,2\nOhio\nNew York\n", `[{"a":"1","b":"2"},{"a":"Ohio","b":""},{"a":"New York","b":""}]`},
	{"a,b,c\n1,2,3\n\nTotal,2\n", `[{"a":"1","b":"2","c":"3"},{"a":"Total","b":"2","c":""}]`},
	{"a,b,c\n1,2\n3,4", `[{"a":"1","b":"2","c":""},{"a":"3","b":"4","c":""}]`},
	{"day,00,01,02\nx,5,6,7", `[{"day":"x","00":"5","01":"6","02":"7"}]`},
	{"0,1,2\nx,y,z", `[{"0":"x","1":"y","2":"z"}]`},
	{"1,2,3\n4,5,6", "line 1: expected a header"},
	{"x,4,5,6,9\ny,1,1,1,1", `"9" looks like a value`},
	{encodeUTF16(binary.LittleEndian, "Код;n\n1;2"), "set charset"},
	{"n,id\n", `[]`},
	{"", `[]`},
	{"a,b\n1,2\n3", "line 3: the header in line 1 has 2 columns, but this row has 1"},
	{"sep=,\na,b\n1,2,3", "line 3: the header in line 2 has 2 columns, but this row has 3"},
	{"a,b\nx,\nDoe,John,", "this row has 3"},
	{"a,b\n1,\"x\n2,y", "line 2"},
	{"a,b\n5\",\"x\n2,y", "line 2: the end of a quoted value"},
	{"a,b;c\n1,2;3", "may be ',' or ';'"},
	{"x,1\ny,2", "line 1: expected a header"},
	{"price\n1,5\n2,5", "line 2: expected a header"},
	{"name\nDoe, John\nRoe, Jane", "line 1 or line 2"},
	{"tags\nx\na;b;c;d", "line 1 or line 3"},
	{"By,me,\na,b,c\n1,2,3", "line 1 or line 2"},
	{"Sales, March\n\nn,id\na,1", "line 1 or line 3"},
	{"n\né\n\xe9", "line 3 of the body is not valid"},
	{"<!DOCTYPE html>\n<p>a,b", "HTML"},
	{`{"error":"busy"}`, "JSON"},
	{"PK\x03\x04\x14\x00\xe9", "binary"},
	{"Daily limit exceeded", "Daily limit"},
	{strings.Repeat("n", 20_000) + strings.Repeat("\nx", 1200), "raise max_body"},
	{"a,b\n" + strings.Repeat("1,", 600_000), "more than 524288 entries"},
}

// convertCSV returns the JSON of a table, as a spec with the additional fields reads it.
func convertCSV(body []byte, contentType, fields string) ([]byte, error) {
	s, err := readSpec([]byte(`{"url": "https://example.com", "format": "csv"` + fields + `}`))
	if err != nil {
		return nil, err
	}
	p, err := s.parsePage(&polling.Response{Header: http.Header{"Content-Type": {contentType}}, Body: body}, [sha256.Size]byte{}, new(paging.Pager))
	if err != nil || p.table == nil {
		return nil, cmp.Or(err, errors.New("the body is blank"))
	}
	table := p.table
	encoded := table.encodeRows()
	if parsed := lazy.OpenAll(table.rows); !reflect.DeepEqual(parsed, expr.ParseData(encoded)) {
		panic(fmt.Sprintf("expressions see %v; want %s, which the sink gets", parsed, encoded))
	}
	return encoded, nil
}

// Each guess can be overruled.
func TestCSVFields(t *testing.T) {
	for _, c := range []struct{ fields, body, want string }{
		{`"charset": "windows-1250"`, "n;p\n1;Dvo\xf8\xe1k", `[{"n":"1","p":"Dvořák"}]`},
		{`"charset": "Shift_JIS"`, "n,p\n1,\x93\x8c\x8b\x9e", `[{"n":"1","p":"東京"}]`},
		{`"charset": "cp850"`, "n,p\n1,\x82", `[{"n":"1","p":"é"}]`},
		{`"charset": "windows-1250"`, "\ufeffn,id\n\xe9,01\nb,2", twoRows},
		{`"charset": "utf-8"`, "n,p\na\x00,1", `[{"n":"a\u0000","p":"1"}]`},
		{`"charset": "ansi"`, "", `charset is "ansi", which is unknown`},
		{`"csv": {"delimiter": ";"}`, "a,b;c\n1,2;3", `[{"a,b":"1,2","c":"3"}]`},
		{`"csv": {"delimiter": ";"}`, "name\nDoe, John", `[{"name":"Doe, John"}]`},
		{`"csv": {"delimiter": ","}`, "a, b\n1, 2", `[{"a":"1","b":" 2"}]`},
		{`"csv": {"delimiter": "~ "}`, "n~ id\né~ \"01\"\nb~ 2", twoRows},
		{`"csv": {"delimiter": "tab"}`, "", "csv.delimiter must be one character"},
		{`"csv": {"skip_rows": 0}`, "x,1\ny,2", `[{"x":"y","1":"2"}]`},
		{`"csv": {"skip_rows": 3}`, "\"Sales\" x; a; b\r\rBy,me,too\rn,id\ré,01\rb,2", twoRows},
		{`"csv": {"skip_rows": 2}`, "x\ny\na,b\n1,2,3", "line 4: the header in line 3"},
		{`"csv": {"skip_rows": 2}`, "Too many requests\n", "only 1 lines"},
		{`"csv": {"columns": ["n", "id"]}`, "é,01\nb,2", twoRows},
		{`"csv": {"columns": ["n", "id"], "skip_rows": 1}`, "x\né,01\nb,2", twoRows},
		{`"csv": {"columns": ["n", "id"]}`, "n,id\na,1\nNew York\n", `[{"n":"a","id":"1"},{"n":"New York","id":""}]`},
		{`"csv": {"columns": ["n", "id"]}`, "a,1\nb", "cut short"},
		{`"csv": {"columns": ["n", "id"]}`, "Unauthorized\n", "not a table"},
		{`"csv": {"columns": ["n"]}`, "a", `[{"n":"a"}]`},
		{`"csv": {"columns": ["n", "n"]}`, "", "csv.columns must have different names"},
	} {
		got, err := convertCSV([]byte(c.body), "text/plain", ", "+c.fields)
		if string(got) != c.want && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s on %q: got %s, %v; want %s", c.fields, c.body, got, err, c.want)
		}
	}
}

// A download that ends anywhere before the last cell of a row is noticed.
func TestTruncatedCSV(t *testing.T) {
	for _, start := range []string{"region,note,n\n", "region,note,n\nOhio,x,1\n", "region,note,n\n\nOhio,x,1\n\nUtah,x,2\n\n"} {
		const row = `North Dakota,"a, b",`
		for end := 1; end < len(row); end++ {
			if got, err := convertCSV([]byte(start+row[:end]), "text/csv", ""); !strings.Contains(fmt.Sprint(err), "cut short") {
				t.Errorf("%q: got %s, %v; want an error that it is cut short", start+row[:end], got, err)
			}
		}
	}
}

func TestCSV(t *testing.T) {
	for _, c := range csvCases {
		got, err := convertCSV([]byte(c[0]), "text/plain; charset=utf-8", "")
		if string(got) != c[1] && (err == nil || !strings.Contains(err.Error(), c[1])) {
			t.Errorf("%.80q: %.200s, %v; want %s", c[0], got, err, c[1])
		}
	}
}

func TestCSVMessages(t *testing.T) {
	rig := newRig(t)
	const first, second = `{"n":"é","id":"1"}`, `{"n":"é","id":"2"}`
	for id, c := range map[string]struct{ fields, want string }{
		"items":   {`"emit": "items", "id": "data.id"`, first + " " + second},
		"changed": {`"emit": "changed"`, "[" + first + "] [" + second + "]"},
		"ignored": {`"hash_ignore": ["id"]`, "[" + first + "]"},
		"always":  {`"emit": "always", "transform": "int(data[0].id)"`, "1 1 2"},
	} {
		s := serve(t, nil)
		h := rig.startPoller(id, s.spec(t, `, "format": "csv", `+c.fields))
		var got []string
		for _, body := range []string{"n,id\né,1", "n;id\r\né;1", "<html>", "n,id\né,2"} {
			s.setHandler(respondWith(body))
			got = append(got, rig.pollData(h)...)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %v; want %s", id, got, c.want)
		}
	}
	if _, err := readSpec([]byte(`{"url": "https://example.com", "format": "csv", "stream": "lines"}`)); !strings.Contains(fmt.Sprint(err), "csv") {
		t.Errorf("a stream of CSV: got %v; want an error about the format", err)
	}
}

// Any body gives valid JSON or an error, and any text survives as a value of a well-formed table.
func FuzzCSV(f *testing.F) {
	for _, c := range csvCases {
		f.Add(c[0][:min(len(c[0]), 100)])
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got, err := convertCSV([]byte(text), "", ""); err == nil && (!json.Valid(got) || !utf8.Valid(got)) {
			t.Fatalf("%q: got %q; want JSON", text, got)
		}
		if !utf8.ValidString(text) || strings.ContainsAny(text, "\x00\r") {
			return
		}
		for _, delimiter := range ",;\t" {
			var table bytes.Buffer
			w := csv.NewWriter(&table)
			w.Comma = delimiter
			_ = w.WriteAll([][]string{{"a", "b"}, {text, "x"}, {"y", text}})
			got, err := convertCSV(table.Bytes(), "", "")
			var rows []struct{ A, B string }
			if json.Unmarshal(got, &rows) != nil || len(rows) != 2 || rows[0].A != text || rows[1].B != text {
				t.Fatalf("%q: got %s, %v; want two rows with %q", &table, got, err, text)
			}
		}
	})
}

// Text around a table is skipped or refused, but is never taken for the table.
func TestCSVLookAlikes(t *testing.T) {
	for body, want := range map[string]string{
		"date,rate\na,1\nb,2\n\nmin,max,avg\n1,2,3":      "line 5",
		"name,team\na,x\nb,y\nc,z\n\nmin,max,avg\n1,2,3": "line 6",
		"Exported:;31.12.2026\nsku;qty\na;1":             "line 1 or line 2",
		"Sales, March\nsku,qty\na,1\nb,2":                "line 1 or line 2",
		"# Generated by x, do not edit\na,b\n1,2":        "line 1 or line 2",
		"Unauthorized": "not a table",
		"Rate limit exceeded.\nPlease try again later.": "not a table",
		"Order no.\n7":                                       `[{"Order no.":"7"}]`,
		"name;n\nNESCAFÉ®;„Fuß“":                             `[{"name":"NESCAFÉ®","n":"„Fuß“"}]`,
		"a,01/2026,0-14,65+,00:00\nx,1,2,3,4":                `[{"a":"x","01/2026":"1","0-14":"2","65+":"3","00:00":"4"}]`,
		"####\n# Feed, updated daily\n####\nid,url,t\n1,u,x": `[{"id":"1","url":"u","t":"x"}]`,
		"Staff list\nname;team\nAnn;ops":                     `[{"name":"Ann","team":"ops"}]`,
	} {
		items, err := convertCSV([]byte(body), "text/plain", "")
		if string(items) != want && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: got %s, %v; want %s", body, items, err, want)
		}
	}
}
