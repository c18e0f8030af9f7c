package specs

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// Size is a number of bytes, written as a string such as "512B", "64KiB", "1MiB" or "2GiB".
type Size int64

var sizeUnits = []struct {
	name  string
	bytes int64
}{{"KiB", 1 << 10}, {"MiB", 1 << 20}, {"GiB", 1 << 30}, {"B", 1}}

// UnmarshalText parses an integer followed by a unit.
func (s *Size) UnmarshalText(b []byte) error {
	for _, unit := range sizeUnits {
		digits, ok := strings.CutSuffix(string(b), unit.name)
		if !ok {
			continue
		}
		if n, err := strconv.ParseInt(digits, 10, 64); err == nil && n >= 0 && n <= 1<<62/unit.bytes {
			*s = Size(n * unit.bytes)
			return nil
		}
		break
	}
	return fmt.Errorf("read size %q: write a whole number with B, KiB, MiB or GiB, such as 1MiB", b)
}

// MarshalText formats the size with the largest unit that divides it.
func (s Size) MarshalText() ([]byte, error) {
	for _, unit := range []int{2, 1, 0} {
		if u := sizeUnits[unit]; s != 0 && int64(s)%u.bytes == 0 {
			return fmt.Appendf(nil, "%d%s", int64(s)/u.bytes, u.name), nil
		}
	}
	return fmt.Appendf(nil, "%dB", int64(s)), nil
}

// Moment is an optional point in time, written in RFC 3339 format. The empty string means unset.
type Moment time.Time

// UnmarshalText parses an RFC 3339 time or the empty string.
func (m *Moment) UnmarshalText(b []byte) error {
	*m = Moment{}
	if len(b) == 0 {
		return nil
	}
	at, err := time.Parse(time.RFC3339, string(b))
	if err != nil {
		return fmt.Errorf("read time %q: write it as 2026-12-31T23:59:59Z", b)
	}
	*m = Moment(at)
	return nil
}

// Passed reports whether m is set and is before now.
func (m Moment) Passed(now time.Time) bool { return m != Moment{} && time.Time(m).Before(now) }

// Rate is a rate limit, written as "5/s", "300/5m" or "1000/24h". The zero Rate, written as "", means unlimited.
type Rate struct {
	N   int
	Per time.Duration
}

// UnmarshalText parses a rate.
func (r *Rate) UnmarshalText(b []byte) error {
	*r = Rate{}
	if len(b) == 0 {
		return nil
	}
	count, per, _ := strings.Cut(string(b), "/")
	n, err := strconv.Atoi(count)
	if per != "" && (per[0] < '0' || per[0] > '9') {
		per = "1" + per
	}
	var span cluster.Duration
	if err != nil || n < 1 || n > 1e6 || span.UnmarshalText([]byte(per)) != nil || span <= 0 {
		return fmt.Errorf("read rate %q: write a count and a period, such as 5/s or 300/5m", b)
	}
	*r = Rate{N: n, Per: time.Duration(span)}
	return nil
}

// PerSecond returns the rate per second, or 0 if r is unlimited.
func (r Rate) PerSecond() float64 {
	if r.N == 0 {
		return 0
	}
	return float64(r.N) / r.Per.Seconds()
}
