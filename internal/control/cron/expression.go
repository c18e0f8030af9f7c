// Package cron parses the expressions of schedules, and finds their times.
package cron

import (
	"errors"
	"fmt"
	"strings"
	"time"

	gocron "github.com/netresearch/go-cron"

	"github.com/drm-cluster/drm/internal/base/times"
)

const searchYears = 40 // the longest gap between two 29ths of February on the same weekday

// aliases has the fields for which each name stands.
var aliases = map[string]string{
	"@hourly": "0 * * * *", "@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@weekly": "0 0 * * 0",
	"@monthly": "0 0 1 * *", "@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *",
}

// Expression is a parsed schedule. All its times are whole seconds.
type Expression struct {
	text     string
	zone     *time.Location
	interval int64 // of @every, in seconds
	// fields matches wall-clock readings, written as UTC, because the parser has other rules for daylight saving.
	fields    *gocron.SpecSchedule
	fixedHour bool
}

// Parse parses an expression as drm.Node.Cron documents it. An error names the wrong part, and what is allowed there.
func Parse(text string) (*Expression, error) {
	words := strings.Fields(text)
	e := &Expression{text: strings.Join(words, " "), zone: time.UTC}
	err := e.parseWords(words)
	if err == nil && e.Next(time.Now()).IsZero() {
		err = errors.New("it never fires, because no date has that day, month and weekday")
	}
	if err != nil {
		return nil, fmt.Errorf("schedule %q: %w", text, err)
	}
	return e, nil
}

// parseWords sets the time zone, and the interval or the cron fields, from the words of an expression.
func (e *Expression) parseWords(words []string) (err error) {
	if e.namesZone() {
		_, name, _ := strings.Cut(words[0], "=")
		if name == "" || name == "Local" {
			return errors.New("name a time zone that is the same on all machines, as in CRON_TZ=Europe/Berlin")
		}
		e.zone, err = time.LoadLocation(name)
		if err != nil {
			return fmt.Errorf("unknown time zone %q; use a name such as Europe/Berlin, and check that tzdata is installed", name)
		}
		words = words[1:]
	}
	switch {
	case len(words) > 0 && strings.EqualFold(words[0], "@every"):
		return e.parseInterval(strings.Join(words[1:], " "))
	case len(words) == 1 && words[0][0] == '@':
		alias, known := aliases[strings.ToLower(words[0])]
		if !known {
			return fmt.Errorf("unknown name %q; use @hourly, @daily, @weekly, @monthly, @yearly or @every DURATION", words[0])
		}
		return e.parseFields(strings.Fields(alias))
	case len(words) == 6 || len(words) == 7:
		return errors.New("want five fields (minute hour day month weekday), without seconds, a year or a command; for seconds, use @every 30s")
	case len(words) != len(crontabFields):
		return errors.New("want five fields (minute hour day month weekday), a name such as @daily, or @every DURATION")
	}
	return e.parseFields(words)
}

// parseInterval sets e.interval from the duration of @every.
func (e *Expression) parseInterval(text string) error {
	interval, err := times.ParseDuration(text)
	if err != nil || interval <= 0 || interval%time.Second != 0 {
		return errors.New("@every needs one positive duration in whole seconds, with the units d, h, m and s, such as 90s or 1d12h")
	}
	e.interval = int64(interval / time.Second)
	return nil
}

// parseFields sets e.fields and e.fixedHour from the five fields of a crontab line.
func (e *Expression) parseFields(words []string) (err error) {
	e.fixedHour = words[hourField][0] != '*'
	options := gocron.DomL | gocron.DowNth | gocron.DowLast
	if words[dayField][0] != '*' && words[weekdayField][0] != '*' { // as in crontab, */2 doesn't count as a restriction
		options |= gocron.DowOrDom
	}
	for i, word := range words {
		if words[i], err = translateField(i, word); err != nil {
			return err
		}
	}
	if e.fields = compileFields(words, options); e.fields == nil { // each item is valid, so only the length remains
		return errors.New("the fields are too long; use ranges and steps to stay below 1,000 characters")
	}
	return nil
}

// String returns the expression with single spaces between its words.
func (e *Expression) String() string { return e.text }

// Zone returns the time zone of the expression.
func (e *Expression) Zone() *time.Location { return e.zone }

// LacksZone reports whether the times depend on a time zone that the expression doesn't name.
func (e *Expression) LacksZone() bool { return e.interval == 0 && !e.namesZone() }

func (e *Expression) namesZone() bool {
	return strings.HasPrefix(e.text, "CRON_TZ=") || strings.HasPrefix(e.text, "TZ=")
}

// Next returns the first scheduled time after t, in the expression's zone, or the zero time if there is none.
func (e *Expression) Next(t time.Time) time.Time {
	if e.interval > 0 {
		return time.Unix((t.Unix()/e.interval+1)*e.interval, 0).In(e.zone)
	}
	// Each round searches one period with a constant offset from UTC.
	for from := t.Truncate(time.Second).Add(time.Second).In(e.zone); from.Year() <= t.Year()+searchYears; {
		start, end := from.ZoneBounds()
		if !end.IsZero() && !end.After(from) { // ZoneBounds ends a leap year one day early
			end = end.Add(24 * time.Hour)
		}
		offset := zoneOffset(from)
		earliest := from.UTC().Add(offset)
		if e.fixedHour {
			// Continue from the clock's reading before the jump. That includes skipped readings and excludes repeated
			// ones.
			beforeJump := start.UTC().Add(zoneOffset(start.Add(-time.Second)))
			if from.Equal(start) || beforeJump.After(earliest) {
				earliest = beforeJump
			}
		}
		reading := e.fields.Next(earliest.Add(-time.Second))
		if reading.IsZero() {
			break
		}
		if next := times.Later(reading.Add(-offset), from); end.IsZero() || next.Before(end) {
			return next.In(e.zone)
		}
		from = end
	}
	return time.Time{}
}

func zoneOffset(t time.Time) time.Duration {
	_, seconds := t.Zone()
	return time.Duration(seconds) * time.Second
}
