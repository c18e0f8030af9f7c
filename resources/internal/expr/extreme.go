package expr

import (
	"fmt"
	"math/big"
	"reflect"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/scan"
)

// withTimesAndText extends the built-in max or min, which compare only small numbers, to what cursors are made of: long
// numbers, times, and text that is a number or a date. The result is the element as it is, so that the server gets back
// what it wrote. Empty text, such as the first cursor, is skipped, and so is nil.
func withTimesAndText(name string, f func(...any) (any, error)) func(...any) (any, error) {
	better := map[string]int{"max": 1, "min": -1}[name]
	return func(args ...any) (best any, _ error) {
		if result, err := f(slices.Clone(args)...); err == nil {
			return result, nil
		}
		var bestRank *big.Rat
		var hasTimes bool
		values := appendElements(nil, args)
		if !slices.ContainsFunc(values, func(v any) bool { return v != nil }) {
			return nil, hint(name + " found nil for all its values; check the name of the member, or give a default with ??")
		}
		for _, value := range values {
			switch rank, isTime := rankValue(value); {
			case value == "", value == nil:
			case rank == nil:
				return nil, hint(name + " compares numbers and dates, also as text; select a member with map(list, .name), or order other text with sort(list)")
			case best != nil && isTime != hasTimes:
				return nil, hint(name + " found both numbers and dates; convert the dates with date(…).Unix()")
			case best == nil || rank.Cmp(bestRank) == better:
				best, bestRank, hasTimes = value, rank, isTime
			}
		}
		return best, nil
	}
}

// numberPattern bounds the size of a rank.
var numberPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^-?\d{1,64}(\.\d{1,64})?([eE][+-]?\d\d?)?$`) })

// rankValue returns the exact value of a number, or the Unix time of a date. The rank is nil for anything else.
func rankValue(v any) (rank *big.Rat, isTime bool) {
	t, isTime := v.(time.Time)
	if !isTime {
		text := fmt.Sprint(v)
		if numberPattern().MatchString(text) {
			rank, _ = new(big.Rat).SetString(text)
			return rank, false
		}
		var err error
		if t, err = parseDate(text); err != nil {
			return nil, false
		}
	}
	rank = big.NewRat(int64(t.Nanosecond()), int64(time.Second))
	return rank.Add(rank, big.NewRat(t.Unix(), 1)), true
}

// rankCost returns the cost of rankValue for those elements of args that the built-in max and min can't compare.
func rankCost(args []any) (sum int) {
	for _, v := range appendElements(nil, args) {
		if kind := reflect.ValueOf(scan.ToFloat(v)).Kind(); kind == reflect.String || kind == reflect.Struct {
			sum += dateCost
		}
	}
	return sum
}
