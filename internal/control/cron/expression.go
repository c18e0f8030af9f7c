// Package cron parses the expressions of schedules, and finds their times.
package cron

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	gocron "github.com/netresearch/go-cron"

	"github.com/drm-cluster/drm/internal/base/times"
)

const searchYears = 40 // the longest gap between two 29ths of February on the same weekday

var errNeverFires = errors.New("it never fires")

// Expression is a parsed schedule. All its times are whole seconds.
type Expression struct {
	text     string
	zone     *time.Location
	interval int64 // of @every, in seconds
	// fields matches wall-clock readings, written as UTC, because the parser has other rules for daylight saving.
	fields    *gocron.SpecSchedule
	fixedHour bool
}

// Parse parses an expression as drm.Node.Cron documents it.
func Parse(text string) (*Expression, error) {
	words := strings.Fields(text)
	e := &Expression{text: strings.Join(words, " "), zone: time.UTC}
	err := e.parseWords(words)
	if err == nil && e.Next(time.Now()).IsZero() {
		err = errNeverFires
	}
	if err != nil {
		return nil, fmt.Errorf("schedule %q: %w", text, err)
	}
	return e, nil
}

// parseWords sets the time zone, and the interval or the cron fields, from the words of an expression.
func (e *Expression) parseWords(words []string) (err error) {
	if strings.HasPrefix(e.text, "CRON_TZ=") || strings.HasPrefix(e.text, "TZ=") {
		_, name, _ := strings.Cut(words[0], "=")
		if name == "" || name == "Local" {
			return errors.New("name a time zone that is the same on all machines, as in CRON_TZ=Europe/Berlin")
		}
		e.zone, err = time.LoadLocation(name)
		if err != nil {
			return fmt.Errorf("%w; check the name, and that tzdata is installed", err)
		}
		words = words[1:]
	}
	switch {
	case len(words) == 2 && words[0] == "@every":
		interval, err := time.ParseDuration(words[1])
		if err != nil || interval <= 0 || interval%time.Second != 0 {
			return errors.New("@every needs a positive duration in whole seconds, such as 90s or 36h")
		}
		e.interval = int64(interval / time.Second)
		return nil
	case len(words) == 1 && words[0][0] == '@':
		e.fixedHour = words[0] != "@hourly"
		return e.parseFields(words, gocron.Descriptor)
	case len(words) != 5:
		return errors.New("want five fields (minute hour day month weekday), a name such as @daily, or @every DURATION")
	}
	e.fixedHour = words[1][0] != '*'
	options := gocron.Minute | gocron.Hour | gocron.Dom | gocron.Month | gocron.Dow
	if words[2][0] != '*' && words[4][0] != '*' { // as in crontab, */2 doesn't count as a restriction
		options |= gocron.DowOrDom
	}
	// Crontabs often have a step as long as its field, such as */60, which the parser refuses.
	for i, field := range []struct{ first, size int }{{0, 60}, {0, 24}, {1, 31}, {1, 12}} {
		if words[i] == "*/"+strconv.Itoa(field.size) {
			words[i] = strconv.Itoa(field.first)
		}
	}
	return e.parseFields(words, options)
}

// parseFields parses cron fields or a descriptor such as @daily into e.fields.
func (e *Expression) parseFields(words []string, options gocron.ParseOption) error {
	parsed, err := gocron.MustNewParser(options).WithMaxSearchYears(searchYears).Parse("TZ=UTC " + strings.Join(words, " "))
	if err != nil {
		return err
	}
	e.fields, _ = parsed.(*gocron.SpecSchedule)
	if e.fields == nil || e.fields.Minute == 0 { // @manual, or an empty list that Next would search minute by minute
		return errNeverFires
	}
	return nil
}

// String returns the expression with single spaces between its words.
func (e *Expression) String() string { return e.text }

// Zone returns the time zone of the expression.
func (e *Expression) Zone() *time.Location { return e.zone }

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
