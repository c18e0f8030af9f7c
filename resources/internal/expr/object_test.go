package expr

import (
	"fmt"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/base/scan"
)

func TestMapsBecomeObjects(t *testing.T) {
	const message = `{"pin": "1234", "o": {"z": 1.50, "a": 2}, "l": [{"n": 2, "k": "b"}, {"n": 2.5}, {"n": 12345678901234567890123, "k": "b"}]}`
	for source, want := range map[string]string{
		`fromPairs(filter(toPairs(data), #[0] not in ['pin', 'l']))`: `{"o":{"z":1.50,"a":2}}`,
		`fromPairs([])`: `{}`,
		`fromPairs([[1, nil], [true, 2], [nil, 3], [date('2026-01-02'), 4]])`:        `{"1":null,"2026-01-02T00:00:00Z":4,"null":3,"true":2}`,
		`[{o: fromPairs([['a', groupBy([1], 'b')]])}]`:                               `[{"o":{"a":{"b":[1]}}}]`,
		`groupBy(data.l[:2], .k)`:                                                    `{"b":[{"n":2,"k":"b"}],"null":[{"n":2.5}]}`,
		`fromPairs(map(data.l, [.n, #index]))`:                                       `{"12345678901234567890123":2,"2":0,"2.5":1}`,
		`toPairs(groupBy(1..6, 6 - #))`:                                              `[[0,[6]],[1,[5]],[2,[4]],[3,[3]],[4,[2]],[5,[1]]]`,
		`keys(fromPairs([['1', 0], [1, 0], ['0', 0]]))`:                              `["0",1,"1"]`,
		`len(groupBy(data.l, .n)[2]) + len(groupBy(data.l, .k).none)`:                `1`,
		`fromJSON(toJSON([groupBy([1], #)]))`:                                        `[{"1":[1]}]`,
		`jwt('k', fromPairs([['a', groupBy([1], #)]])) == jwt('k', {a: {'1': [1]}})`: `true`,
		`groupBy([1, '1'], #)`:                                                       string(errSameName),
		`toJSON(groupBy([1, '1'], #))`:                                               string(errSameName),
	} {
		original := Original{Raw: []byte(message), Value: ParseData([]byte(message))}
		var encoded []byte
		result, err := runOn(source, dataEnv{original.Value})
		if err == nil {
			encoded, err = original.Encode(result)
		}
		if string(encoded) != want && !strings.HasPrefix(fmt.Sprint(err), want) {
			t.Errorf("%s: got %s, %v; want %s", source, encoded, err, want)
		}
	}
}

// Whatever a function makes of a message can be encoded, and so hashed, with the same result each time.
func TestResultOfEveryFunctionEncodes(t *testing.T) {
	arguments := []string{
		"data.rows", "data.o", "data.ns", "data.ts", "data.pairs", "data.at", "'UTC'", "'1h'", "2.5", "data.at, '-'", "data.rows, 1",
		"data.rows, .n", "data.rows, .n > 1", "data.ns, data.ns", "groupBy(1..9, #)", "fromPairs(data.pairs)",
	}
	for _, name := range builtinNames {
		for _, args := range arguments {
			source, results := name+"("+args+")", map[string]bool{}
			for range 3 {
				if result, err := runOn(source, parseLazily(t, lazyDocument)); err == nil {
					encoded, err := scan.EncodeJSON(result)
					if results[string(encoded)] = true; err != nil || len(results) > 1 {
						t.Errorf("%s: got %v, %v; want one result in JSON", source, results, err)
						break
					}
				}
			}
		}
	}
}
