package scan

import "testing"

func TestAppendKeepsHTMLCharacters(t *testing.T) {
	got, err := Append([]byte("data: "), map[string]string{"if": "a < b && c > d\n"})
	if want := `data: {"if":"a < b && c > d\n"}`; string(got) != want || err != nil {
		t.Errorf("got %q and error %v, want %q", got, err, want)
	}
	if got, err := Append([]byte("data: "), func() {}); string(got) != "data: " || err == nil {
		t.Errorf("a function: got %q and error %v, want the prefix and an error", got, err)
	}
}
