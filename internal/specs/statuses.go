package specs

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Statuses is a range of HTTP status codes: a single code such as "429", or a class such as "5xx".
type Statuses struct{ first, last int }

// UnmarshalText parses a code or a class from 200 to 599.
func (s *Statuses) UnmarshalText(b []byte) error {
	digits, hundred := strings.CutSuffix(string(b), "xx")
	n, err := strconv.Atoi(digits)
	*s = Statuses{n, n}
	if hundred {
		*s = Statuses{n * 100, n*100 + 99}
	}
	if err != nil || s.first < 200 || s.last > 599 {
		return fmt.Errorf(`read status %q: write one from 200 to 599 as "429", or a class as "5xx"`, b)
	}
	return nil
}

// StatusesOf parses statuses in spec notation. It panics if one is invalid.
func StatusesOf(texts ...string) []Statuses {
	list := make([]Statuses, len(texts))
	for i, text := range texts {
		if err := list[i].UnmarshalText([]byte(text)); err != nil {
			panic("resources: " + err.Error()) // a programming error
		}
	}
	return list
}

// HasStatus reports whether any range in list contains status.
func HasStatus(list []Statuses, status int) bool {
	return slices.ContainsFunc(list, func(s Statuses) bool { return s.first <= status && status <= s.last })
}
