package scan

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"
)

var ordinaryJSON = []string{
	`{"a":[1,-0,2.50,1e3,{"b":null}],"c":"x\n\u00e9\ud800","d":{},"e":[ ]}`, ` [ 9223372036854775807 , 9223372036854775808 , "é" , false ] `,
	`{"a":{"x":1},"b":true,"\u0061":{"y":2}}`, "{\"\xff\":\"\xc3\",\"\":0}",
}

// FuzzParse checks that values and errors are those of encoding/json, for all members and for a single one.
func FuzzParse(f *testing.F) {
	for _, text := range slices.Concat(someJSON, ordinaryJSON, []string{`{"a":1,"b":01}`, `{"b":` + nestLists(100) + `,"a":1}`, nestLists(300)}) {
		f.Add([]byte(text), "a")
	}
	f.Fuzz(func(t *testing.T, b []byte, name string) {
		want, wantErr := decodeExact(b)
		if got, err := ParseExact(b); !reflect.DeepEqual(got, want) || fmt.Sprint(err) != fmt.Sprint(wantErr) {
			t.Errorf("%.200q: got %#v and error %v, want %#v and %v", b, got, err, want, wantErr)
		}
		got, err := ParseMembers(b, []string{name})
		for _, v := range []any{got, want} {
			members, _ := v.(map[string]any)
			maps.DeleteFunc(members, func(other string, _ any) bool { return other != name })
		}
		if !reflect.DeepEqual(got, want) || fmt.Sprint(err) != fmt.Sprint(wantErr) {
			t.Errorf("member %q of %.200q: got %#v and error %v, want %#v and %v", name, b, got, err, want, wantErr)
		}
	})
}

// A fallback to encoding/json would return all members.
func TestOnlyNamedMembersAreParsed(t *testing.T) {
	for _, text := range ordinaryJSON {
		v, err := ParseMembers([]byte(`{"other": `+text+`, "named": `+text+`}`), []string{"missing", "named"})
		if members, _ := v.(map[string]any); err != nil || len(members) != 1 || members["named"] == nil {
			t.Errorf("%s: got %v and error %v, want only the named member", text, v, err)
		}
	}
}
