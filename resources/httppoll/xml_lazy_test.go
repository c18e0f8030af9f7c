package httppoll

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/resources/internal/lazy"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// An element of a large document is read as in a small one, also with the namespaces of its parents.
func FuzzLargeXML(f *testing.F) {
	for doc := range xmlCases {
		f.Add(doc)
	}
	f.Add(`<i><t>1</t><a:t>2</a:t><b:t>3</b:t><c xmlns:a="y"><a:t/><b:t/></c></i><i n="1"/><d><p>a<b c="d">e</b></d>`)
	f.Add(`<i a='"\'>é&#x2028;&#9;</i>` + strings.Repeat("<n><n/>", 400) + strings.Repeat("</n>", 400))
	padding := "<!--" + strings.Repeat(" ", lazy.MinSize) + "-->"
	f.Fuzz(func(t *testing.T, content string) {
		const start, end = `<r xmlns="x" xmlns:a="x" xmlns:b="y"><first n="1"/>`, `<last n="1"/></r>`
		want, wantErr := parseXML(start + content + end)
		got, err := parseXML(start + padding + content + end)
		if (err == nil) != (wantErr == nil) || !reflect.DeepEqual(lazy.OpenAll(got), lazy.OpenAll(want)) {
			t.Errorf("%q: got %v, %v; want %v, %v", content, lazy.OpenAll(got), err, want, wantErr)
		}
	})
}

// BenchmarkXMLPage reads 30,000 items, and hashes each.
func BenchmarkXMLPage(b *testing.B) {
	for name, item := range map[string]string{
		"rss": `<item><title>Story %d &amp; more</title><link>https://example.com/%[1]d</link><guid>g-%[1]d</guid>` +
			`<pubDate>Tue, 24 Nov 2026 09:15:00 GMT</pubDate><description><![CDATA[Some <b>words</b>, café]]></description></item>`,
		"attributes": `<item id="%d" name="Station %[1]d" lat="52.%[1]d" state="open"><bikes free="7" total="30"/><note lang="en">fine</note></item>`,
	} {
		body := []byte("<list>")
		for i := range 30_000 {
			body = fmt.Appendf(body, item+"\n", i)
		}
		body = append(body, "</list>"...)
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				data, err := readXML(body, xmlRules{group: groupByNamespace})
				if err != nil {
					b.Fatal(err)
				}
				pipeline.HashValue(data)
			}
		})
	}
}
