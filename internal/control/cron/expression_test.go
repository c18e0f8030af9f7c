package cron

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func mustParse(t *testing.T, text string) *Expression {
	t.Helper()
	e, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func TestNext(t *testing.T) {
	const berlin, lordHowe, santiago = "CRON_TZ=Europe/Berlin ", "CRON_TZ=Australia/Lord_Howe ", "CRON_TZ=America/Santiago "
	const layout = "2006-01-02T15:04Z07:00"
	for _, c := range [][2]string{ // an expression; a start and the times that follow it
		{"@daily", "2025-01-01T04:00+05:30 2025-01-01T00:00Z 2025-01-02T00:00Z"},
		{"@every 7h", "1970-01-01T20:00Z 1970-01-01T21:00Z 1970-01-02T04:00Z"},
		{" 0\t0 * *  7\n", "2025-01-01T00:00Z 2025-01-05T00:00Z"},
		{"0 0 * FEB sat-sun", "2025-01-01T00:00Z 2025-02-01T00:00Z 2025-02-02T00:00Z 2025-02-08T00:00Z"},
		{"0 0 13 * fri", "2025-01-09T00:00Z 2025-01-10T00:00Z 2025-01-13T00:00Z"},
		{"0 0 */2 * fri", "2025-01-01T00:00Z 2025-01-03T00:00Z 2025-01-17T00:00Z"},
		{"*/60 */24 * * *", "2025-01-01T00:00Z 2025-01-02T00:00Z"},
		{"0/60 0/24 1/31 1/12 *", "2025-01-01T00:00Z 2026-01-01T00:00Z"},
		{"30/30,0-10/20 5 * * mon/7", "2025-01-01T00:00Z 2025-01-06T05:00Z 2025-01-06T05:30Z 2025-01-13T05:00Z"},
		{"0 23-1 ? * *", "2025-01-01T00:00Z 2025-01-01T01:00Z 2025-01-01T23:00Z 2025-01-02T00:00Z"},
		{"0 24-1 * * *", "2025-01-01T00:00Z 2025-01-01T01:00Z 2025-01-02T00:00Z"},
		{"0 24/12 * * *", "2025-01-01T00:00Z 2025-01-01T12:00Z 2025-01-02T00:00Z"},
		{"0 0 30-0 * *", "2025-01-01T00:00Z 2025-01-30T00:00Z 2025-01-31T00:00Z 2025-03-30T00:00Z"},
		{"0 0 1 NOV-feb/2 *", "2025-01-01T00:00Z 2025-11-01T00:00Z 2026-01-01T00:00Z 2026-11-01T00:00Z"},
		{"0 0 * * fri-1/2", "2025-01-01T00:00Z 2025-01-03T00:00Z 2025-01-05T00:00Z 2025-01-06T00:00Z 2025-01-10T00:00Z"},
		{"+1,,2 0 , * mon", "2025-01-01T00:00Z 2025-01-06T00:01Z 2025-01-06T00:02Z 2025-01-13T00:01Z"},
		{"@DAILY", "2025-01-01T00:00Z 2025-01-02T00:00Z"},
		{"@midnight", "2025-01-01T00:00Z 2025-01-02T00:00Z"},
		{"@Weekly", "2025-01-01T00:00Z 2025-01-05T00:00Z 2025-01-12T00:00Z"},
		{"@monthly", "2025-01-01T00:00Z 2025-02-01T00:00Z"},
		{"@yearly", "2025-01-01T00:00Z 2026-01-01T00:00Z"},
		{"@annually", "2025-01-01T00:00Z 2026-01-01T00:00Z"},
		{"@EVERY 1d", "2025-01-01T07:00Z 2025-01-02T00:00Z 2025-01-03T00:00Z"},
		{"@every 1d12h", "1970-01-01T00:00Z 1970-01-02T12:00Z 1970-01-04T00:00Z"},
		{"0 0 * 2 mon#5", "2072-02-29T00:00Z 2112-02-29T00:00Z"},
		{berlin + "30 2 * 3,10 sunL", "2025-01-01T00:00+01:00 2025-03-30T03:00+02:00 2025-10-26T02:30+02:00 2026-03-29T03:00+02:00"},
		{"0 0 29 2 *", "2096-02-29T00:00Z 2104-02-29T00:00Z"},
		{berlin + "@daily", "2040-12-30T00:00+01:00 2040-12-31T00:00+01:00 2041-01-01T00:00+01:00 2041-01-02T00:00+01:00"},
		{berlin + "15,30 2 * * *", "2025-03-29T02:30+01:00 2025-03-30T03:00+02:00 2025-03-31T02:15+02:00"},
		{berlin + "30 2 * * *", "2025-10-25T02:30+02:00 2025-10-26T02:30+02:00 2025-10-27T02:30+01:00"},
		{berlin + "30 * * * *", "2025-03-30T01:30+01:00 2025-03-30T03:30+02:00"},
		{berlin + "@hourly", "2025-10-26T01:00+02:00 2025-10-26T02:00+02:00 2025-10-26T02:00+01:00 2025-10-26T03:00+01:00"},
		{lordHowe + "15 2 * * *", "2025-10-04T02:15+10:30 2025-10-05T02:30+11:00 2025-10-06T02:15+11:00"},
		{lordHowe + "45 1 * * *", "2025-04-05T01:45+11:00 2025-04-06T01:45+11:00 2025-04-07T01:45+10:30"},
		{lordHowe + "45 * * * *", "2025-04-06T01:45+11:00 2025-04-06T01:45+10:30 2025-04-06T02:45+10:30"},
		{santiago + "@daily", "2025-09-06T00:00-04:00 2025-09-07T01:00-03:00 2025-09-08T00:00-03:00"},
		{santiago + "@daily", "2025-04-05T00:00-03:00 2025-04-06T00:00-04:00"},
		{santiago + "30 23 * * *", "2025-04-04T23:30-03:00 2025-04-05T23:30-03:00 2025-04-06T23:30-04:00"},
	} {
		e, series := mustParse(t, c[0]), strings.Fields(c[1])
		at, _ := time.Parse(layout, series[0])
		for _, want := range series[1:] {
			next, _ := time.Parse(layout, want)
			// Processes must compute the same next time, regardless of when each of them asks.
			for step := next.Sub(at) / 100; at.Before(next); at = at.Add(step) {
				if got := e.Next(at).Format(layout); got != want {
					t.Fatalf("%q after %v: got %s, want %s", c[0], at, got, want)
				}
			}
			at = next
		}
	}
}

// The times of L and # are compared with a walk through the calendar.
func TestLastAndNthDays(t *testing.T) {
	isLast := func(d time.Time) bool { return d.AddDate(0, 0, 1).Month() != d.Month() }
	isLastOf := func(d time.Time, w time.Weekday) bool {
		return d.Weekday() == w && d.AddDate(0, 0, 7).Month() != d.Month()
	}
	isNth := func(d time.Time, w time.Weekday, n int) bool {
		return d.Weekday() == w && d.AddDate(0, 0, 7-7*n).Month() == d.Month() && d.AddDate(0, 0, -7*n).Month() != d.Month()
	}
	cases := map[string]func(time.Time) bool{
		"L * *":            isLast,
		"l feb ?":          func(d time.Time) bool { return isLast(d) && d.Month() == time.February },
		"15,L * *":         func(d time.Time) bool { return isLast(d) || d.Day() == 15 },
		"L * mon":          func(d time.Time) bool { return isLast(d) || d.Weekday() == time.Monday },
		"L * */2":          func(d time.Time) bool { return isLast(d) && d.Weekday()%2 == 0 },
		"L * friL":         func(d time.Time) bool { return isLast(d) || isLastOf(d, time.Friday) },
		"? * FRIl":         func(d time.Time) bool { return isLastOf(d, time.Friday) },
		"1 * mon#2":        func(d time.Time) bool { return d.Day() == 1 || isNth(d, time.Monday, 2) },
		"*/2 * MON#2":      func(d time.Time) bool { return d.Day()%2 == 1 && isNth(d, time.Monday, 2) },
		"* * 7,wed#1,satL": func(d time.Time) bool { return d.Weekday() == 0 || isNth(d, 3, 1) || isLastOf(d, 6) },
	}
	for w := range 8 {
		cases[fmt.Sprintf("* * %dL", w)] = func(d time.Time) bool { return isLastOf(d, time.Weekday(w%7)) }
		for n := 1; n <= 5; n++ {
			cases[fmt.Sprintf("* * %d#%d", w, n)] = func(d time.Time) bool { return isNth(d, time.Weekday(w%7), n) }
		}
	}
	// At these hours, the date differs from that in UTC.
	for zone, hour := range map[string]int{"UTC": 0, "Europe/Berlin": 0, "Pacific/Auckland": 6, "America/Los_Angeles": 23} {
		for days, matches := range cases {
			e := mustParse(t, fmt.Sprintf("CRON_TZ=%s 30 %d %s", zone, hour, days))
			at := time.Date(2096, 1, 1, 0, 0, 0, 0, e.Zone()) // 2096 and 2104 are leap years, and 2100 is not
			for d := time.Date(2096, 1, 1, 0, 0, 0, 0, time.UTC); d.Year() <= 2104; d = d.AddDate(0, 0, 1) {
				if !matches(d) {
					continue
				}
				want := time.Date(d.Year(), d.Month(), d.Day(), hour, 30, 0, 0, e.Zone())
				if at = e.Next(at); !at.Equal(want) {
					t.Fatalf("%q: got %v, want %v", e, at, want)
				}
			}
		}
	}
}

// refusals has invalid expressions, by the beginning of their error.
var refusals = map[string][]string{
	"want five fields (minute hour day month weekday), a name":          {"", "daily", "* * * *", "CRON_TZ=UTC", "@daily 5"},
	"want five fields (minute hour day month weekday), without seconds": {"* * * * * *", "0 0 0 * * ? 2030"},

	`invalid minute "60"; use 0-59`:    {"60 * * * *", "1,60 * * * *"},
	`invalid minute "*/90"; use 0-59`:  {"*/90 * * * *"},
	"invalid minute":                   {"*/0 * * * *", ", * * * *", "H * * * *", "H/5 * * * *", "L * * * *", "@daily * * * *", "60/60 * * * *"},
	"invalid hour":                     {"0 24 * * *", "0 0/25 * * *", "0 , * * *", "0 1-2-3 * * *", "0 1/2/3 * * *", "0 -1 * * *", "0 1-99/24 * * *"},
	`invalid hour "2`:                  {"0 29-3 * * *", "0 22-2/0 * * *", "0 25-24 * * *", "0 24/24 * * *"},
	"invalid day":                      {"0 0 0 * *", "0 0 15W * *", "0 0 LW * *", "0 0 L-3 * *", "0 0 L/2 * *", "0 0 1#2 * *", "0 0 5L * *"},
	"invalid month":                    {"0 0 * 13 *", "0 0 * january *", "0 0 * L *"},
	"invalid weekday":                  {"* * * * 8", "* * * * L", "* * * * 8L", "* * * * 1#0", "* * * * 1#6", "* * * * 1-5#2", "* * * * 5#L", "* * * * */8"},
	"it never fires":                   {"0 0 30 2 *", "0 0 */31 * mon#2"},
	"the fields are too long":          {strings.Repeat("1,", 600) + "1 * * * *"},
	"unknown name":                     {"@reboot", "@manual", "@", "@every1h"},
	"@every needs":                     {"@every", "@every 0s", "@every -1s", "@every 1500ms", "@every 1h 30m", "@every 1w", "@every 1M"},
	"@every needs one positive":        {"@every 0d", "@every d", "@every 1.5d", "@every 1d1d", "@every 1d-1h", "@every 1d5", "@every 999999d"},
	"name a time zone":                 {"CRON_TZ= @daily", "CRON_TZ=Local @daily"},
	`unknown time zone "Mars/Olympus"`: {"CRON_TZ=Mars/Olympus @daily"},
	"unknown time zone":                {"TZ=../x @daily", "TZ=Europe @daily"},
}

func TestParseRefuses(t *testing.T) {
	for want, texts := range refusals {
		for _, text := range texts {
			if _, err := Parse(text); err == nil || !strings.HasPrefix(errors.Unwrap(err).Error(), want) {
				t.Errorf("%q: got %v, want an error that begins with %q", text, err, want)
			}
		}
	}
}

// isKnownRefusal reports whether an error of Parse is one of refusals, and so not one of the dependency.
func isKnownRefusal(err error) bool {
	for want := range refusals {
		if strings.HasPrefix(errors.Unwrap(err).Error(), want) {
			return true
		}
	}
	return false
}

func FuzzExpression(f *testing.F) {
	for _, text := range []string{
		"@every 1s", "@weekly", "CRON_TZ=Europe/Berlin */5 1-3 1,15 * sun", "@EVERY 1d12h", "0/60 22-2 15,L * mon#2,5L", "H 0 1W * ?",
	} {
		f.Add(text, uint32(1743296399), uint16(5000))
	}
	f.Fuzz(func(t *testing.T, text string, start uint32, seconds uint16) {
		e, err := Parse(text)
		if err != nil {
			if !isKnownRefusal(err) {
				t.Errorf("got %v, want one of the errors in refusals", err)
			}
			return
		}
		last := time.Unix(int64(start), 0)
		now := e.Next(last).Add(time.Duration(seconds) * time.Second)
		due := Set{e}.FindNewest(last, now)
		if !due.After(last) || due.After(now) || (Set{e}).IsDue(due, now) {
			t.Errorf("%q: %v is not the newest time between %v and %v", text, due, last, now)
		}
	})
}
