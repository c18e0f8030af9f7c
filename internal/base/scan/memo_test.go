package scan

import "testing"

func TestTheSameTextIsDecodedOnce(t *testing.T) {
	var m Memo[int]
	text := []byte("1")
	first, _ := m.Decode(text)
	if again, _ := m.Decode([]byte("1")); again != first {
		t.Error("it was decoded twice")
	}
	text[0] = '2' // callers reuse their buffers
	if next, err := m.Decode(text); err != nil || *next != 2 || *first != 1 {
		t.Errorf("1 and 2 are read as %d and %d: %v", *first, *next, err)
	}
	for range 2 {
		if _, err := m.Decode(nil); err == nil {
			t.Error("nothing is taken for a number")
		}
	}
}
