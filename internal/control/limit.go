package control

import (
	"errors"
	"math"
	"strconv"
)

// NoLimit is the limit that selects all items. It can be doubled without overflow.
const NoLimit = math.MaxInt / 2

// ParseLimit parses the flag --limit or the parameter limit. It returns NoLimit for "all" and for a number below 1.
func ParseLimit(text string) (int, error) {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		n, err = strconv.ParseInt(text, 0, 64) // as in 10_000, which integer flags accept
	}
	switch {
	case text == "all", err == nil && n < 1:
		return NoLimit, nil
	case err != nil:
		return 0, errors.New("it must be a number or all")
	}
	return int(min(n, NoLimit)), nil
}
