package expr

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// joinRows returns format, filled with each number below n, between commas.
func joinRows(n int, format string) string {
	rows := make([]string, n)
	for i := range rows {
		rows[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(rows, ",")
}

const orderFormat = `{"id":"o-%[1]d","at":"2026-11-24T09:15:00Z","n":%[1]d,"price":1.50,"customer":{"name":"Ann North","tags":["new","shop"]},` +
	`"lines":[{"sku":"A-1","n":2},{"sku":"B-7","n":1}]}`

// Ordinary expressions work on a body of any size, whether it is parsed as a message is, or lazily as a response is.
func TestOrdinaryExpressionsWorkOnLargeBodies(t *testing.T) {
	t.Run("1 MB", func(t *testing.T) { tryOrdinaryExpressions(t, 7000) })
	t.Run("20 MB", func(t *testing.T) {
		long.SkipUnlessLong(t)
		tryOrdinaryExpressions(t, 120_000)
	})
}

// tryOrdinaryExpressions runs expressions on bodies of the size of n orders.
func tryOrdinaryExpressions(t *testing.T, n int) {
	orders := joinRows(n, orderFormat)
	for body, lengths := range map[string]map[string]int{
		`{"orders":{` + joinRows(n, `"o-%[1]d":`+orderFormat) + `}}`: {
			`values(data.orders)`: n, `keys(data.orders)`: n, `map(toPairs(data.orders), {{id: #[0], order: #[1]}})`: n,
			`values(data.orders) | filter(.n >= 0) | sortBy(.at) | reverse()`:    n,
			`values(fromPairs(filter(toPairs(data.orders), #[0] != 'o-1')))`:     n - 1,
			`map(sort(keys(data.orders)), data.orders[#])`:                       n,
			`flatten(map(values(data.orders), let o = #; map(o.lines, [o.id])))`: 2 * n,
		},
		`{"orders":[` + orders + `],"names":{` + joinRows(2000, `"%d":"a"`) + `}}`: {
			`concat(data.orders, data.more ?? [])`: n, `flatten([data.orders])`: n, `flatten(map(data.orders, .lines))`: 2 * n,
			`uniq(data.orders)`: n, `uniq(map(data.orders, .id))`: n, `uniq(map(data.orders, .price))`: 1,
			`values(fromPairs(map(data.orders, [.id, #])))`: n, `map(values(groupBy(data.orders, .id)), last(#))`: n,
			`map(data.orders, {{order: #, name: data.names[string(.n % 2000)]}})`:      n,
			`filter(data.orders, date(.at) < now() && any(.lines, .sku matches '^A'))`: n,
			`[max(map(data.orders, .at)), sum(data.orders, .price)]`:                   2,
			`split(join(map(data.orders, .id), ','), ',')`:                             n,
			`[toJSON(data)]`: 1,
		},
		`{` + joinRows(8*n, `"sensor-%09[1]d":%[1]d`) + `}`: {
			`map(toPairs(data), {{id: #[0], n: #[1]}})`: 8 * n, `sort(keys(data))`: 8 * n, `keys(fromPairs(toPairs(data)))`: 8 * n,
		},
		fmt.Sprintf(`{"text":%q}`, "["+orders+"]"): {`fromJSON(data.text)`: n},
	} {
		parsed := dataEnv{Data: ParseData([]byte(body))}
		for source, want := range lengths {
			check := func(result any, err error) {
				if list, _ := List(result); err != nil || len(list) != want {
					t.Errorf("%s on %d bytes: got %d elements, %v; want %d", source, len(body), len(list), err, want)
				}
			}
			check(runOn(source, parsed))
			check(runOn(source, parseLazily(t, body)))
		}
	}
}

// A large body allows more steps, but only in proportion.
func TestRunawayExpressionsEndOnLargeBodies(t *testing.T) {
	body := `{"orders":[` + joinRows(3000, orderFormat) + `],"keyed":{` + joinRows(3000, `"o-%d":1`) + `},"pages":[` +
		strings.Repeat(`["`+strings.Repeat("a", 200)+`"],`, 3000) + `[]]}`
	for _, loop := range []string{
		`count(data.orders, .n > 0)`, `values(data.keyed)`, `concat(data.orders, data.orders)`, `flatten(data.pages)`, `uniq(data.orders)`,
		`fromPairs(map(data.pages[:100], [#[0], 1]))`, `sortBy(data.orders, .id)`,
	} {
		if _, err := runOn(`all(data.orders, `+loop+` != nil)`, parseLazily(t, body)); !errors.Is(err, ErrTooManySteps) {
			t.Errorf("%s for each order: got %v; want %v", loop, err, ErrTooManySteps)
		}
	}
}

func TestListFunctions(t *testing.T) {
	for source, want := range map[string]string{
		`uniq([1, 1.0, '1', nil, nil, true, 'true', 9007199254740993, 9007199254740992])`: `[1,"1",null,true,"true",9007199254740993,9007199254740992]`,
		`uniq([{a: 1, b: [2]}, {b: [2], a: 1}, fromPairs([['a', 1]]), {a: 1}])`:           `[{"a":1,"b":[2]},{"a":1}]`,
		`uniq([date('2026-01-01T01:00:00+01:00'), date('2026-01-01')])`:                   `["2026-01-01T01:00:00+01:00"]`,
		`flatten([1..2, [[], [{a: [3]}]], nil])`:                                          `[1,2,{"a":[3]},null]`,
		`[flatten([]), uniq([]), fromPairs([split('a=b', '='), 1..2])]`:                   `[[],[],{"1":2,"a":"b"}]`,
		`fromPairs([reduce(1..60, [#acc, #acc, 0], [1])])`:                                "",
		`fromPairs([[[1], 2]])`: "", `fromPairs(['ab'])`: "", `flatten(data)`: "", `uniq(data)`: "",
	} {
		result, err := runOn(source, dataEnv{Data: json.Number("1.0")})
		if got, _ := scan.EncodeJSON(result); (err != nil) != (want == "") || err == nil && string(got) != want {
			t.Errorf("%s: got %s, %v; want %q, or an error for none", source, got, err, want)
		}
	}
}
