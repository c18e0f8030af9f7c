package placeholder

import (
	"strings"
	"testing"
)

type replyEnv struct {
	Common
	Data any `expr:"data"`
}

func TestReceivedValueIsNoStructure(t *testing.T) {
	const (
		member  = `hi","admin":"yes`
		escaped = `hi\",\"admin\":\"yes`
		refused = "the value has a quote, a final backslash or a control character"
	)
	object := map[string]any{"a": "it's\n"}
	for _, c := range []struct {
		source string
		data   any
		want   string
	}{
		// Between double quotes
		{`42["ack",{"text":"${data}"}]`, member, `42["ack",{"text":"` + escaped + `"}]`},
		{"{\"a\":\"${data}\"}\x1e", member + "\x1e", `{"a":"` + escaped + `\u001e"}` + "\x1e"},
		{`{"n":${1},"a":"${data}"}`, []any{"x"}, `{"n":1,"a":"[\"x\"]"}`},
		{`42["${replace(data, '","', '')}"]`, `a"b`, `42["a\"b"]`},
		{`42["\"${data}\\",${1},"${data}"]`, `\`, `42["\"\\\\",1,"\\"]`},
		{`42["C:\${data}"]`, `"`, `42["C:\\\""]`},
		{`42["${data}"]`, nil, `42["null"]`},

		// Elsewhere
		{`{"ack":${data}}`, member, refused},
		{`{"ack":${data}}`, "7", `{"ack":7}`},
		{"ACK\nid:${data}\n\n\x00", "1\nadmin:yes", refused},
		{"ACK\nid:${data}\n\n\x00", "a:b ä", "ACK\nid:a:b ä\n\n\x00"},
		{"ACK\nid:${data}\n\n\x00", `ID\cbroker-1\c7`, "ACK\nid:" + `ID\cbroker-1\c7` + "\n\n\x00"}, // STOMP 1.2 escapes a colon
		{`ack('${data}')`, `','`, refused},
		{`ack('${data}')`, `\`, refused},
		{`ack ${'"' + data + '"'}`, "a", refused},
		{`ack ${toJSON(1) + data}`, member, refused},
		{`${data}`, member + "\n", member + "\n"},
		{`42["ack",${data}]`, object, `42["ack",{"a":"it\u0027s\n"}]`},
		{`42["ack",${toJSON(data)}]`, member, `42["ack","` + escaped + `"]`},
		{"ACK\nid:${data | toJSON()}\n", object, "ACK\nid:" + `{"a":"it\u0027s\n"}` + "\n"},
		{`ack${data == nil ? '' : '\n'}`, 1, "ack\n"},

		// XML
		{`<a>${replace(data, '<br/>', ' ')}</a>`, "<b/><br/>", "<a>&lt;b/&gt; </a>"},
		{`<a>${data == '<br/>' ? '' : data}</a>`, "<b/>", "<a>&lt;b/&gt;</a>"},
		{`<stream to="${data}">`, `" b="\`, `<stream to="&#34; b=&#34;\">`},
		{`<a>${data == '' ? '' : '<b>'}${data}${data == '' ? '' : '</b>'}</a>`, "<", "<a><b>&lt;</b></a>"},
		{`<a><![CDATA[${data[0]}${data[1]}]]></a>`, []any{"]]", "><b/>"}, "<a><![CDATA[]]]]><![CDATA[><b/>]]></a>"},
		{`<a><![CDATA[[1]${data}]]></a>`, "]><b/>", "<a><![CDATA[[1]]]><![CDATA[]><b/>]]></a>"},
	} {
		var reply Template[replyEnv]
		if err := reply.UnmarshalText([]byte(c.source)); err != nil {
			t.Fatal(err)
		}
		got, err := Filler[replyEnv]{Values: replyEnv{Data: c.data}}.FillText(reply)
		if err != nil && strings.Contains(err.Error(), refused) && !strings.Contains(err.Error(), "admin") {
			got = refused
		}
		if got != c.want {
			t.Errorf("%q with %q: got %q, %v; want %q", c.source, c.data, got, err, c.want)
		}
	}
}

// Escaped, the tags or quotes that an expression writes itself would make a valid request with another meaning.
func TestOwnStructureIsRefused(t *testing.T) {
	for source, isRefused := range map[string]bool{
		`<q>${'<after>' + data + '</after>'}</q>`:                  true,
		`<q>${data == '' ? '' : '<after id="' + data + '"/>'}</q>`: true,
		`42["sub",["${join([data, data], '","')}"]]`:               true,
		`<q>${replace(data, ',', '<br/>')}</q>`:                    false,
		`<q><![CDATA[${'<b>' + data + '</b>'}]]></q>`:              false,
		`<q>${'<page>' + string(1) + '</page>'}</q>`:               false,
		`42["sub","${join([data, data], ",")}"]`:                   false,
	} {
		var reply Template[replyEnv]
		if err := reply.UnmarshalText([]byte(source)); err != nil {
			t.Fatal(err)
		}
		got, err := Filler[replyEnv]{Values: replyEnv{Data: `a","b`}}.FillText(reply)
		if (err != nil) != isRefused || isRefused && !strings.Contains(err.Error(), "would be escaped") {
			t.Errorf("%s: got %q, %v; want a refusal: %t", source, got, err, isRefused)
		}
	}
}
