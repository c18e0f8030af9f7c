package cron

import (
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

func TestParseRefuses(t *testing.T) {
	for _, text := range []string{
		"", "daily", "* * * *", "* * * * * *", "60 * * * *", "* * * * 8", "*/0 * * * *", "*/90 * * * *", ", * * * *", "0 0 30 2 *",
		"@reboot", "@manual", "@every", "@every 0s", "@every -1s", "@every 1500ms",
		"CRON_TZ=UTC", "CRON_TZ= @daily", "CRON_TZ=Local @daily", "CRON_TZ=Mars/Olympus @daily",
	} {
		if _, err := Parse(text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func FuzzExpression(f *testing.F) {
	for _, text := range []string{"@every 1s", "@weekly", "CRON_TZ=Europe/Berlin */5 1-3 1,15 * sun"} {
		f.Add(text, uint32(1743296399), uint16(5000))
	}
	f.Fuzz(func(t *testing.T, text string, start uint32, seconds uint16) {
		e, err := Parse(text)
		if err != nil {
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
