package httppoll

import (
	"fmt"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// xmlTexts are documents with the text of their root element.
var xmlTexts = [][2]string{
	{`<r>Do <em>not <b>ever</b></em> up<i>grade</i>.</r>`, "Do not ever upgrade."},
	{`<r>Ask <user>Bob</user> first</r>`, "Ask Bob first"},
	{`<r><b>Do</b> <i>not</i></r>`, "Do not"},
	{`<content><div><h1>a</h1><p>b<br/>c</p></div></content>`, "a\nb\nc"},
	{`<price>12<unit>EUR</unit></price>`, "12"},
	{"<?xml version = '1.1'?><r a='\x01'>a\x08\x00\uffff&#8;&#x1B;&#9;b<![CDATA[\x0b&#8;]]></r>", "a\tb&#8;"},
	{`<?xml version="1.1"?><r><!-- <![CDATA[ -->a&#1;</r>`, "a"},
	{`<!DOCTYPE r [<!-- <!ENTITY a "no"> --><!ENTITY a "&b;&amp;&#233;"><!ENTITY b 'B'><!ENTITY b "no">]><r>&a;<![CDATA[&a;]]>&amp;a;</r>`, "B&é&a;&a;"},
	{`<!DOCTYPE r [<!ENTITY a "<b class='c'>not</b>"><!ENTITY lt "<">]><r>Do &a; &lt;</r>`, "Do not <"},
	{`<!DOCTYPE r [<!ENTITY a SYSTEM "xml.go"><!ENTITY % b "no">]><r>&a;&b;</r>`, "&a;&b;"},
}

func TestXMLText(t *testing.T) {
	for _, c := range xmlTexts {
		value, err := parseXML(c[0])
		if err != nil {
			t.Fatalf("%q: %v", c[0], err)
		}
		for _, root := range value.(map[string]any) {
			if got, _ := pipeline.FormatScalar(root); got != c[1] {
				t.Errorf("%q: got %q; want %q", c[0], got, c[1])
			}
		}
	}
}

func TestEntityLimits(t *testing.T) {
	var laughs strings.Builder
	for i := range 7 {
		fmt.Fprintf(&laughs, `<!ENTITY e%d "%s">`, i, strings.Repeat(fmt.Sprintf("&e%d;", i+1), 10))
	}
	for last, want := range map[string]string{"ha": "more than 1 MiB", "": "more than 1 MiB", "&e0;": "contains itself"} {
		_, err := parseXML(fmt.Sprintf(`<!DOCTYPE r [%s<!ENTITY e7 "%s">]><r a="&e0;"/>`, &laughs, last))
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got %v; want %s", last, err, want)
		}
	}
}

// A repair stays within its limit, and doesn't change an element that was readable without it.
func FuzzRepairXML(f *testing.F) {
	for _, c := range xmlTexts {
		f.Add([]byte(c[0]))
	}
	type element struct {
		A    string `xml:"a,attr"`
		Text string `xml:",chardata"`
	}
	f.Fuzz(func(t *testing.T, doc []byte) {
		if expanded, _ := repairXML(doc, false); len(expanded) > 2*len(doc)+maxEntityBytes {
			t.Errorf("%q grew to %d bytes", doc, len(expanded))
		}
		var want, got element
		if doc = dropForbidden(doc); newXMLDecoder(doc).Decode(&want) != nil {
			return
		}
		repaired, _ := repairXML(doc, true)
		if err := newXMLDecoder(repaired).Decode(&got); err == nil && got != want {
			t.Errorf("%q: got %q; want %q", doc, got, want)
		}
	})
}
