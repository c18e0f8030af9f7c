package cron

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	gocron "github.com/netresearch/go-cron"
)

// The positions of the fields in a crontab line.
const (
	minuteField = iota
	hourField
	dayField
	monthField
	weekdayField
)

// crontabFields describes each field. size is the number of its values, and so the longest step.
var crontabFields = [...]struct {
	name        string
	first, size int
	allowed     string
	names       string // of the values, from the first on
}{
	minuteField: {"minute", 0, 60, "0-59", ""},
	hourField:   {"hour", 0, 24, "0-23", ""},
	dayField:    {"day", 1, 31, "1-31, L for the last day of the month", ""},
	monthField:  {"month", 1, 12, "1-12, jan-dec", "jan feb mar apr may jun jul aug sep oct nov dec"},
	weekdayField: {
		"weekday", 0, 7, "0-7, sun-sat, mon#1 to mon#5 for the nth Monday of the month, friL for its last Friday",
		"sun mon tue wed thu fri sat",
	},
}

// nthWeekday matches an item such as mon#2 or 5L, in lower case.
var nthWeekday = regexp.MustCompile(`^([0-7]|sun|mon|tue|wed|thu|fri|sat)(#[1-5]|l)$`)

// translateField checks the list in the field at position, and returns it in the syntax of gocron.
func translateField(position int, list string) (string, error) {
	items := strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
	if len(items) == 0 {
		if position == dayField || position == weekdayField { // the other of the two may still select days
			return list, nil
		}
		return "", newFieldError(position, list)
	}
	for i, item := range items {
		if items[i] = translateItem(position, item); items[i] == "" {
			return "", newFieldError(position, item)
		}
	}
	return strings.Join(items, ","), nil
}

func newFieldError(position int, item string) error {
	f := crontabFields[position]
	return fmt.Errorf("invalid %s %q; use %s, *, a range such as 1-5, a step from */1 to */%d, or a list of these", f.name, item, f.allowed, f.size)
}

// translateItem returns one item of a list in the syntax of gocron, or "" if the item is invalid.
func translateItem(position int, item string) string {
	if list, wraps := expandWrappingRange(position, item); wraps {
		return list
	}
	switch lower := strings.ToLower(item); {
	case isPlainItem(position, item), position == dayField && lower == "l":
		return item
	case position == weekdayField && nthWeekday.MatchString(lower):
		return strings.Replace(lower, "l", "#L", 1) // no weekday has an l in its name
	}
	// Crontabs often have a step that selects only the start of its range, such as 0/60, which gocron refuses. A step
	// longer than the field stays invalid, because */90 doesn't mean every 90 minutes.
	span, stepText, _ := strings.Cut(item, "/")
	step, err := strconv.Atoi(stepText)
	if err != nil || step < 1 || step > crontabFields[position].size || !isPlainItem(position, span) {
		return ""
	}
	start, _, _ := strings.Cut(span, "-")
	if start == "*" || start == "?" {
		return strconv.Itoa(crontabFields[position].first)
	}
	return start
}

// expandWrappingRange returns the values of a range whose start lies after its end, such as 22-2, or "" if the range is
// invalid. Releases of gocron differ in these values, and all processes of a schedule must agree on them, so they are
// fixed here: the hours 24-6 and 24/2 begin at midnight, and a step over weekdays counts both 7 and 0.
func expandWrappingRange(position int, item string) (list string, wraps bool) {
	f := crontabFields[position]
	cycle := f.size
	if position == weekdayField {
		cycle++
	}
	last := f.first + cycle - 1
	span, stepText, hasStep := strings.Cut(item, "/")
	startText, endText, hasEnd := strings.Cut(span, "-")
	start, end, step := parseValue(position, startText), parseValue(position, endText), 1
	if hasStep {
		step, _ = strconv.Atoi(stepText) // 0 after a syntax error
		if !hasEnd {
			end = last
		}
	}
	if end < 0 || start <= end {
		return "", false
	}
	if step < 1 || step > f.size || end > last {
		return "", true
	}
	var values []string
	for v := start; v <= end+cycle; v += step {
		values = append(values, strconv.Itoa((v-f.first)%cycle+f.first))
	}
	if len(values) == 1 && step > 1 && start > last { // the step leaves only the start, which is no value
		return "", true
	}
	return strings.Join(values, ","), true
}

// parseValue returns the number that text is or names in the field at position, or a negative one. It checks no bounds.
func parseValue(position int, text string) int {
	if n, err := strconv.Atoi(text); err == nil {
		return n
	}
	f := crontabFields[position]
	if i := slices.Index(strings.Fields(f.names), strings.ToLower(text)); i >= 0 {
		return f.first + i
	}
	return -1
}

// isPlainItem reports whether gocron accepts item as a value, a range or a step in the field at position.
func isPlainItem(position int, item string) bool {
	words := []string{"*", "*", "*", "*", "*"}
	words[position] = item
	return compileFields(words, 0) != nil
}

// compileFields returns gocron's form of five fields, or nil if gocron refuses them. Its errors are not for users,
// because they name its options.
func compileFields(words []string, options gocron.ParseOption) *gocron.SpecSchedule {
	parser := gocron.MustNewParser(gocron.Minute | gocron.Hour | gocron.Dom | gocron.Month | gocron.Dow | options)
	parsed, _ := parser.WithMaxSearchYears(searchYears).Parse("TZ=UTC " + strings.Join(words, " "))
	fields, _ := parsed.(*gocron.SpecSchedule)
	return fields
}
