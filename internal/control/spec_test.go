package control

import "testing"

func TestWithPaused(t *testing.T) {
	for _, test := range []struct {
		name, spec, paused, resumed string
	}{
		{"one line", `{"url":"a","n":1.50}`, `{"paused":true,"url":"a","n":1.50}`, `{"url":"a","n":1.50}`},
		{"several lines", "{\n  \"url\": \"a\"\n}\n", "{\"paused\":true,\n  \"url\": \"a\"\n}\n", "{\n  \"url\": \"a\"\n}\n"},
		{"nothing in it", "{ }", `{"paused":true }`, "{ }"},
		{"said already", `{"url":"a", "paused" : false, "n":1}`, `{"url":"a", "paused" : true, "n":1}`, `{"url":"a", "n":1}`},
		{"the last of several lines", "{\n  \"url\": \"a\",\n  \"paused\": false\n}", "{\n  \"url\": \"a\",\n  \"paused\": true\n}", "{\n  \"url\": \"a\"\n}"},
		{"the first of several lines", "{\n  \"paused\": false,\n  \"url\": \"a\"\n}", "{\n  \"paused\": true,\n  \"url\": \"a\"\n}", "{\n  \"url\": \"a\"\n}"},
		{"of a part", `{"a":{"paused":false}}`, `{"paused":true,"a":{"paused":false}}`, `{"a":{"paused":false}}`},
	} {
		t.Run(test.name, func(t *testing.T) {
			paused, err := withPaused([]byte(test.spec), true)
			if err != nil || string(paused) != test.paused {
				t.Fatalf("paused it is %q, %v; want %q", paused, err, test.paused)
			}
			if resumed, err := withPaused(paused, false); err != nil || string(resumed) != test.resumed {
				t.Errorf("resumed it is %q, %v; want %q", resumed, err, test.resumed)
			}
		})
	}
}
