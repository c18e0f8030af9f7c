package expr

import (
	"cmp"
	"regexp"
	"strings"
	"time"
)

const (
	errDateForm = hint(`date does not know the form of the text; add a layout, as in date(text, "02.01.2006 15:04")`)
	errDateZone = hint(`date does not know the abbreviation of the time zone; name the zone, as in date(text, "2 Jan 2006 15:04 MST", "Asia/Kolkata")`)
)

// withKnownZones adapts the built-in date, which takes any abbreviation but those of the node's own zone for UTC. The
// result also reads the forms of parseDate.
func withKnownZones(date func(...any) (any, error)) func(...any) (any, error) {
	return func(args ...any) (any, error) {
		value, err := date(args...)
		text, _ := args[0].(string)
		switch {
		case err != nil && args[0] == "":
			return nil, hint("date was given empty text; for the first cursor, set cursor.initial")
		case err != nil && len(args) == 1:
			return parseDate(text)
		case err != nil:
			return nil, hint(`the text does not match the layout of date, or the time zone is unknown; a layout shows how "2006-01-02 15:04:05 -0700" is written`)
		}
		t := value.(time.Time)
		name, offset := t.Zone()
		if _, isKnown := zoneHours[name]; isKnown && len(args) == 1 && strings.HasSuffix(text, " "+name) {
			return moveToZone(t.UTC().Add(time.Duration(offset)*time.Second), name) // also on a node whose CST is China's
		}
		if name == "" || !strings.Contains(text, name) || offset != 0 && !strings.HasPrefix(name, "GMT") {
			return t, nil
		}
		return moveToZone(t.UTC(), name)
	}
}

// datePattern splits a date into the day, the time of day and the zone. It ignores a weekday and a final comment.
var datePattern = regexp.MustCompile(`^(?:[A-Za-z]+, *|[A-Z][a-z]{2} )?(\d.*?)(?:[T ](\d\d?:\d\d)(:\d\d(?:\.\d+)?)? ?(\S*))?(?: \(.*\))?$`)

var dayLayouts = []string{time.DateOnly, "2 Jan 2006", "2 January 2006", "2 Jan 06", "2-Jan-2006", "2-Jan-06"}

// maxDateLength bounds the work of parseDate.
const maxDateLength = 128

// parseDate reads the dates of RSS (RFC 822), HTTP (RFC 9110, section 5.6.7) and ISO 8601, with the liberties that feeds
// take. A date without a zone is in UTC.
func parseDate(text string) (time.Time, error) {
	if text = strings.TrimSpace(text); len(text) > maxDateLength {
		return time.Time{}, errDateForm
	}
	text = strings.Join(strings.Fields(text), " ")
	for _, layout := range []string{time.RFC3339, time.ANSIC, time.RubyDate} {
		if t, err := time.Parse(layout, text); err == nil {
			return t, nil
		}
	}
	if match := datePattern.FindStringSubmatch(text); match != nil {
		clock := " " + cmp.Or(match[2], "00:00") + cmp.Or(match[3], ":00")
		for _, layout := range dayLayouts {
			if t, err := time.Parse(layout+" "+time.TimeOnly, match[1]+clock); err == nil {
				return moveToZone(t, cmp.Or(match[4], "UTC"))
			}
		}
	}
	return time.Time{}, errDateForm
}

// zoneHours has the abbreviations of RFC 822, and other common ones that have one meaning in practice. IST has three.
var zoneHours = map[string]int{
	"Z": 0, "UT": 0, "UTC": 0, "GMT": 0, "EST": -5, "EDT": -4, "CST": -6, "CDT": -5, "MST": -7, "MDT": -6, "PST": -8, "PDT": -7,
	"AKST": -9, "AKDT": -8, "HST": -10, "WET": 0, "WEST": 1, "BST": 1, "CET": 1, "CEST": 2, "EET": 2, "EEST": 3, "MSK": 3,
	"SAST": 2, "HKT": 8, "SGT": 8, "JST": 9, "KST": 9, "AWST": 8, "AEST": 10, "AEDT": 11, "NZST": 12, "NZDT": 13,
}

var offsetPattern = regexp.MustCompile(`^(?:GMT|UTC)?([+-](?:[01]?\d|2[0-3])):?([0-5]\d)?$`)

// moveToZone returns the time at which clocks in a zone show what t shows in UTC. zone is an abbreviation or an offset.
func moveToZone(t time.Time, zone string) (time.Time, error) {
	hours, isKnown := zoneHours[strings.ToUpper(zone)]
	offset := time.Duration(hours) * time.Hour
	if !isKnown {
		match := offsetPattern.FindStringSubmatch(zone)
		if match == nil {
			return time.Time{}, errDateZone
		}
		offset, _ = time.ParseDuration(match[1] + "h0" + match[2] + "m") // the pattern allows only digits
	}
	return t.Add(-offset).In(time.FixedZone(zone, int(offset.Seconds()))), nil
}
