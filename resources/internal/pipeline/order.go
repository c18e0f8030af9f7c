package pipeline

import (
	"cmp"
	"strconv"
	"strings"
	"time"
)

// trustedRises is how many rising values in a row show that they are ordered. Random ones do that once in 362,880 times.
const trustedRises = 8

// Order records how a source's positions, such as event ids or sequence numbers, have followed each other within
// connections. Most servers report no error if they can't resume, so the first position after a reconnect is
// checked against the Order instead. The Order is stored with the position.
type Order struct {
	Rises       int  `json:"rises,omitempty"`       // in a row, up to trustedRises
	Unordered   bool `json:"unordered,omitempty"`   // a position was below its predecessor, less than trustedRises ago
	Consecutive bool `json:"consecutive,omitempty"` // the last two positions were numbers one apart
}

// Observe records that next has followed previous on one connection.
func (o *Order) Observe(previous, next string) {
	step, numeric := subtractPositions(next, previous)
	direction := cmp.Compare(step, 0)
	if !numeric {
		direction = comparePositions(next, previous)
	}
	switch direction {
	case 1:
		o.Rises = min(o.Rises+1, trustedRises)
		o.Unordered = o.Unordered && o.Rises < trustedRises
	case -1:
		o.Rises, o.Unordered = 0, true
	default:
		return
	}
	o.Consecutive = numeric && step == 1
}

// ObserveResume reports whether next, the first position of a connection, shows that the server has resumed after
// previous.
func (o *Order) ObserveResume(previous, next string) (continues bool) {
	if !HaveSameForm(previous, next) { // a server may send only one such position for each connection
		o.Observe(previous, next)
		return !o.Unordered && o.Rises == trustedRises
	}
	step, numeric := subtractPositions(next, previous)
	return !o.Unordered && comparePositions(next, previous) > 0 && !(numeric && o.Consecutive && step > 1)
}

// IsRewind reports whether next is a timestamp shortly before previous. A client may ask for that overlap on purpose,
// and a counter that has restarted looks different.
func IsRewind(previous, next string) bool {
	const unixDigits, sharedDigits = 10, 4
	return min(len(previous), len(next)) >= unixDigits && previous[:sharedDigits] == next[:sharedDigits] &&
		HaveSameForm(previous, next) && comparePositions(next, previous) < 0
}

// comparePositions orders positions as numbers or times if both are. Otherwise it orders them by length and then by
// text, which is the natural order of counters.
func comparePositions(a, b string) int {
	if x, err := strconv.ParseFloat(a, 64); err == nil {
		if y, err := strconv.ParseFloat(b, 64); err == nil && x != y {
			return cmp.Compare(x, y)
		}
	}
	if x, err := time.Parse(time.RFC3339Nano, a); err == nil {
		if y, err := time.Parse(time.RFC3339Nano, b); err == nil {
			return x.Compare(y)
		}
	}
	if x, y, ok := findDifferentNumbers(a, b); ok {
		a, b = x, y
	}
	return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b))
}

// HaveSameForm reports whether two positions differ only in their numbers or their last character, as counters and
// timestamps do, and random ids don't.
func HaveSameForm(a, b string) bool {
	return len(a) == len(b) && a != "" && a[:len(a)-1] == b[:len(b)-1] || removeDigits(a) == removeDigits(b)
}

func removeDigits(text string) string {
	return strings.Map(func(r rune) rune {
		if isDigit(r) || r == '.' {
			return -1
		}
		return r
	}, text)
}

func isDigit(r rune) bool { return r >= '0' && r <= '9' }

// findDifferentNumbers returns the first numbers in which two positions of the same form differ. That orders 1700-12 before
// 1701-3, although it is longer.
func findDifferentNumbers(a, b string) (x, y string, ok bool) {
	if !HaveSameForm(a, b) {
		return "", "", false
	}
	isOther := func(r rune) bool { return !isDigit(r) }
	first, second := strings.FieldsFunc(a, isOther), strings.FieldsFunc(b, isOther)
	for i := range min(len(first), len(second)) {
		if first[i] != second[i] {
			return first[i], second[i], true
		}
	}
	return "", "", false
}

// subtractPositions returns a - b, and reports whether both positions are integers.
func subtractPositions(a, b string) (difference int64, numeric bool) {
	x, errA := strconv.ParseInt(a, 10, 64)
	y, errB := strconv.ParseInt(b, 10, 64)
	return x - y, errA == nil && errB == nil
}
