package scan

import (
	"encoding/json"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
)

// Stored hashes depend on the short form of a number: that of its float64 if no digit is lost, or else as it is written.
func TestShortNumbers(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	digits := func() (s string) {
		for range random.IntN(12) {
			s += pick("0", "0", "0", "1", "5", "9")
		}
		return s
	}
	for range 50_000 {
		number := pick("", "-") + pick("0", "7"+digits()+digits()) + pick("", "."+digits()+digits()+pick("0", "3")) +
			pick("", "", "", "e2", "E-7", "e+21", "e-320", "e308")
		want := []byte(number)
		f, err := strconv.ParseFloat(number, 64)
		if number == "-0" {
			want = []byte("0")
		} else if strings.ContainsAny(number, ".eE") && err == nil && sameNumber(number, strconv.FormatFloat(f, 'e', -1, 64)) {
			want, _ = json.Marshal(f)
		}
		parsed, _ := ParseExact([]byte(number))
		shortened, _ := Append(nil, ShortenNumbers(parsed))
		if got := AppendShortNumber(nil, number); string(got) != string(want) || string(shortened) != string(want) {
			t.Fatalf("%s: got %s from the text and %s from the value; want %s", number, got, shortened, want)
		}
	}
}
