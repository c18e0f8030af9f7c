package expr

import (
	"reflect"
	"testing"
)

// An expression has the same result on its needed members as on the whole message.
func TestNeededMembers(t *testing.T) {
	type env struct {
		Data any `expr:"data"`
	}
	message := []byte(`{"a": 1, "b": {"c": [2, 3]}, "key": "a", "x-y": null, "data": 4}`)
	for source, want := range map[string][]string{
		`1`:                               {},
		`data.a + data.a`:                 {"a"},
		`data?.b?.c[data.a]`:              {"a", "b"},
		`data["x-y"] ?? data.data`:        {"data", "x-y"},
		`map(data.b.c, # * data.a)`:       {"a", "b"},
		`{data: data.a, (data.key): 1}`:   {"a", "key"},
		`let b = data.b; b.c[data.a:]`:    {"a", "b"},
		`if true { data.a } else { nil }`: {"a"},
		`data`:                            nil,
		`data[data.key]`:                  nil,
		`data.a == 1 && "b" in data`:      nil,
		`data | len()`:                    nil,
		`let x = data; x.a`:               nil,
		`(data ?? {}).a`:                  nil,
	} {
		members := ListNeededMembers("data", "", source)
		if !reflect.DeepEqual(members, want) {
			t.Errorf("%s needs %#v, want %#v", source, members, want)
		}
		program, err := Compile[env](source, reflect.Interface)
		if err != nil {
			t.Fatal(err)
		}
		whole, _ := program.Run(env{ParseData(message)})
		if got, err := program.Run(env{ParseData(message, members...)}); err != nil || !reflect.DeepEqual(got, whole) {
			t.Errorf("%s: got %v and error %v, want %v", source, got, err, whole)
		}
	}
}
