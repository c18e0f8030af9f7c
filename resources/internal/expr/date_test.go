package expr

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

// sameDates are spellings of 2026-12-01T10:00:00Z.
var sameDates = []string{
	"Tue, 01 Dec 2026 10:00:00 GMT", "Tuesday, 01-Dec-26 10:00:00 GMT", "Tue Dec  1 10:00:00 2026",
	"Tue, 01 Dec 2026 11:00:00 +0100", "Tue, 01 Dec 2026 05:00:00 EST", "Tue, 1 Dec 2026 3:00 PDT", "01 Dec 26 05:00 EST",
	"Tue, 01 Dec 2026 10:00:00 +0000", "Tue, 01 Dec 2026 10:00:00 -0000", "Tue, 01 Dec 2026 10:00:00 UT", "Tue, 01 Dec 2026 10:00:00 Z",
	"Tue, 01 Dec 2026 13:00:00 +03", "Tue, 01 Dec 2026 12:00:00 GMT+2", "Tue, 01 Dec 2026 06:30:00 -03:30", "Tue, 01 Dec 2026 15:30:00 GMT+0530",
	"\n  Tue,  1 December 2026 11:00:00 +0100 (CET)\n", "Tue, 01 Dec 2026 12:00:00 CEST", "Tue Dec 01 10:00:00 +0000 2026",
	"2026-12-01T10:00:00Z", "2026-12-01T11:00:00.000+0100", "2026-12-01T11:00+01:00", "2026-12-01T10:00:00", "2026-12-01 12:00:00+02",
	"2026-12-01 10:00:00", "2026-12-01 10:00:00 UTC",
}

func TestDateReadsFeedsAndHTTP(t *testing.T) {
	for _, text := range sameDates {
		if got := describeResult(`date(data).Unix()`, text); got != "1796119200" {
			t.Errorf("%q: got %s; want 1796119200", text, got)
		}
	}
	for source, want := range map[string]string{
		`date("1.12.2026 05:00 EST", "2.1.2006 15:04 MST").Unix()`:                    "1796119200",
		`date("1.12.2026 18:00 +0800 CST", "2.1.2006 15:04 -0700 MST").Unix()`:        "1796119200",
		`date("1 Dec 2026 15:30 IST", "2 Jan 2006 15:04 MST", "Asia/Kolkata").Unix()`: "1796119200",
		`string(date("Tue, 01 Dec 2026 10:00:00 GMT"))`:                               "2026-12-01 10:00:00 +0000 GMT", // ids may be made of it
		`date("Tue, 01 Dec 2026 10:00:00 XYZ")`:                                       string(errDateZone),
		`date("1 Dec 2026 10:00 PM")`:                                                 string(errDateZone),
		`date("01/12/2026")`:                                                          string(errDateForm),
		`date("31 Feb 2026 10:00 GMT")`:                                               string(errDateForm),
	} {
		if got := describeResult(source, nil); !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %s; want %s", source, got, want)
		}
	}
}

// Wherever package time and parseDate both read a date with an offset, they agree.
func FuzzParseDate(f *testing.F) {
	for _, text := range sameDates {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := parseDate(text)
		if err != nil {
			return
		}
		for _, layout := range []string{time.RFC1123Z, time.RFC822Z, "2006-01-02T15:04:05Z0700", "2006-01-02 15:04:05Z07"} {
			if want, err := time.Parse(layout, text); err == nil && !got.Equal(want) {
				t.Errorf("%q: got %s; want %s", text, got, want)
			}
		}
	})
}
