package expr

import (
	"reflect"
	"strings"
	"testing"
)

type namesEnv struct {
	Data  any    `expr:"data"`
	Token string `expr:"token"`
}

func TestUnavailableNameIsNotTakenForAMember(t *testing.T) {
	for _, name := range []string{"status", "id", "topic", "event", "body", "cookies", "channel", "secret", "cursor"} {
		want := "this field has data, token; " + name + " is available only in "
		if _, err := Compile[namesEnv](name, reflect.Interface); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestLetMayShadowAVariable(t *testing.T) {
	for source, want := range map[string]string{"let token = 'own'; token": "own", "let token = upper(token); token + '!'": "GIVEN!"} {
		p, err := Compile[namesEnv](source, reflect.Interface)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := p.Run(namesEnv{Token: "given"}); got != want || p.Uses("token") == (want == "own") {
			t.Errorf("%s: got %v, %v, and Uses is %t; want %s", source, got, err, p.Uses("token"), want)
		}
	}
}
