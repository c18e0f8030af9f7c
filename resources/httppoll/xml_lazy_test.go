package httppoll

import (
	"reflect"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/resources/internal/lazy"
)

// An element of a large document is read as in a small one, also with the namespaces of its parents.
func FuzzLargeXML(f *testing.F) {
	for doc := range xmlCases {
		f.Add(doc)
	}
	f.Add(`<i><t>1</t><a:t>2</a:t><b:t>3</b:t><c xmlns:a="y"><a:t/><b:t/></c></i><i n="1"/><d><p>a<b c="d">e</b></d>`)
	padding := "<!--" + strings.Repeat(" ", lazy.MinSize) + "-->"
	f.Fuzz(func(t *testing.T, content string) {
		const start, end = `<r xmlns="x" xmlns:a="x" xmlns:b="y"><first n="1"/>`, `<last n="1"/></r>`
		want, wantErr := parseXML(start+content+end, "")
		got, err := parseXML(start+padding+content+end, "")
		if (err == nil) != (wantErr == nil) || !reflect.DeepEqual(lazy.OpenAll(got), lazy.OpenAll(want)) {
			t.Errorf("%q: got %v, %v; want %v, %v", content, lazy.OpenAll(got), err, want, wantErr)
		}
	})
}
