//go:build linux && e2e

package conservation

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/resources/webhook"
)

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

var (
	goodMessage      = message{number: 1, earliest: noon, latest: noon}
	badMessage       = message{number: 1, earliest: noon, latest: noon, padding: 1}
	forgottenMessage = message{number: 1, earliest: noon, latest: noon, forgotten: true}

	numberOne = map[int]bool{1: true}
	gapAtNoon = []gap{{From: noon, To: noon}}
)

func TestGapCoversFromASecondBeforeItsStart(t *testing.T) {
	slow := message{earliest: noon.Add(-time.Minute), latest: noon.Add(time.Minute)}
	for name, c := range map[string]struct {
		gap  gap
		m    message
		want bool
	}{
		"ends at the message":       {gap{From: noon.Add(-time.Hour), To: noon}, goodMessage, true},
		"ends before the message":   {gap{From: noon.Add(-time.Hour), To: noon.Add(-1)}, goodMessage, false},
		"starts a second later":     {gap{From: noon.Add(time.Second), To: noon.Add(time.Hour)}, goodMessage, true},
		"starts even later":         {gap{From: noon.Add(time.Second + 1), To: noon.Add(time.Hour)}, goodMessage, false},
		"has no start":              {gap{To: noon.Add(time.Hour)}, goodMessage, true},
		"has no start, ends before": {gap{To: noon.Add(-1)}, goodMessage, false},
		"has no end":                {gap{From: noon}, goodMessage, false},
		"lies within a slow send":   {gapAtNoon[0], slow, true},
	} {
		if got := c.gap.covers(c.m); got != c.want {
			t.Errorf("a gap that %s: want covers %v, got %v", name, c.want, got)
		}
	}
}

func TestJudgeFindsOutcomes(t *testing.T) {
	for name, c := range map[string]struct {
		r    record
		m    message
		want outcome
	}{
		"delivered":                      {record{delivered: numberOne}, goodMessage, delivered},
		"dead letter":                    {record{rules: lossless, deadLetters: numberOne}, goodMessage, deadLetter},
		"no trace":                       {record{}, goodMessage, vanished},
		"gap":                            {record{gaps: gapAtNoon}, goodMessage, inGap},
		"gap at another time":            {record{gaps: []gap{{To: noon.Add(-1)}}}, goodMessage, vanished},
		"gap, lossless":                  {record{rules: lossless, gaps: gapAtNoon}, goodMessage, needlesslyLost},
		"gap, replayable":                {record{replays: true, gaps: gapAtNoon}, goodMessage, needlesslyLost},
		"gap, forgotten":                 {record{replays: true, gaps: gapAtNoon}, forgottenMessage, inGap},
		"forgotten without a gap":        {record{replays: true}, forgottenMessage, vanished},
		"gap, bad":                       {record{rules: lossless, replays: true, gaps: gapAtNoon}, badMessage, inGap},
		"bad without a gap":              {record{}, badMessage, vanished},
		"at the source":                  {record{replays: true, atSource: numberOne}, goodMessage, atSource},
		"at the source, lossless":        {record{rules: lossless, atSource: numberOne}, goodMessage, leftWaiting},
		"at the source, bad":             {record{atSource: numberOne}, badMessage, leftWaiting},
		"at the source, bad, with a gap": {record{atSource: numberOne, gaps: gapAtNoon}, badMessage, inGap},
	} {
		c.r.sent, c.r.status, c.r.noticedLost = []message{c.m}, status{Phase: "troubled", LastError: "1 lost"}, 1
		v := judgeFeed(c.r)
		if len(v.numbers[c.want]) != 1 {
			t.Errorf("%s: want outcome %d, got these numbers by outcome: %v", name, c.want, v.numbers)
		}
		if wantProblem := c.want >= vanished; (len(v.problems) > 0) != wantProblem {
			t.Errorf("%s: want a problem: %v, got %q", name, wantProblem, v.problems)
		}
	}
}

func TestJudgeRequiresADecidedLossToShow(t *testing.T) {
	troubled := status{Phase: "troubled", LastError: "1 lost"}
	bad, good := []message{badMessage}, []message{goodMessage}
	for name, c := range map[string]struct {
		r    record
		want string // part of the only problem; empty for none
	}{
		"shown":         {record{sent: bad, status: troubled, noticedLost: 1}, ""},
		"running":       {record{sent: bad, status: status{Phase: "running", LastError: "1 lost"}, noticedLost: 1}, "phase"},
		"another error": {record{sent: bad, status: status{Phase: "troubled", LastError: "EOF"}, noticedLost: 1}, "phase"},
		"no notice":     {record{sent: bad, status: troubled}, "notice"},
		"full buffer":   {record{sent: good, rules: rules{overflows: true}, status: troubled}, "notice"},
		"dead letter":   {record{sent: bad, deadLetters: numberOne}, ""},
		"not decided":   {record{sent: good}, ""},
	} {
		c.r.gaps = gapAtNoon
		got := judgeFeed(c.r).problems
		if c.want == "" && len(got) > 0 || c.want != "" && (len(got) != 1 || !strings.Contains(got[0], c.want)) {
			t.Errorf("%s: want a problem with %q, got %q", name, c.want, got)
		}
	}
}

func TestJudgeChecksWebhooks(t *testing.T) {
	type states = map[int]webhook.State
	for name, c := range map[string]struct {
		w    webhookRecord
		want string // part of the first problem; empty for none
	}{
		"delivered":            {webhookRecord{arrivals: []int{2, 1}, states: states{1: webhook.Delivered}}, ""},
		"dead":                 {webhookRecord{states: states{1: webhook.Dead}}, "report of the loss"},
		"no trace":             {webhookRecord{}, "no trace"},
		"skipped":              {webhookRecord{states: states{1: webhook.Skipped}}, "report of the loss"},
		"left in doubt":        {webhookRecord{states: states{1: webhook.InDoubt}}, "still at the source"},
		"falsely delivered":    {webhookRecord{states: states{1: webhook.Delivered}}, "no trace"},
		"falsely dead":         {webhookRecord{arrivals: []int{1}, states: states{1: webhook.Dead}}, "got dead"},
		"twice":                {webhookRecord{arrivals: []int{1, 1}}, "at most once"},
		"replayed":             {webhookRecord{arrivals: []int{1, 3, 1}, replays: map[int]int{1: 1}, keys: 2}, ""},
		"overtaken":            {webhookRecord{arrivals: []int{3, 1}, keys: 2}, "in order"},
		"another key is first": {webhookRecord{arrivals: []int{2, 1}, keys: 2}, ""},
	} {
		r := record{sent: []message{goodMessage}, delivered: map[int]bool{1: slices.Contains(c.w.arrivals, 1)}, webhook: &c.w}
		got := judgeFeed(r).problems
		if (c.want == "") != (len(got) == 0) || len(got) > 0 && !strings.Contains(got[0], c.want) {
			t.Errorf("%s: want a problem with %q, got %q", name, c.want, got)
		}
	}
}

func TestJudgeComparesTheDropCount(t *testing.T) {
	for _, c := range []struct {
		decided, counted int
		ok               bool
	}{{0, 0, true}, {2, 2, true}, {2, 3, true}, {2, 1, false}, {0, 1, false}} {
		if err := judgeDropCount(c.decided, c.counted); (err == nil) != c.ok {
			t.Errorf("%d decided, %d counted: want success %v, got %v", c.decided, c.counted, c.ok, err)
		}
	}
}

func TestFormatRanges(t *testing.T) {
	for want, numbers := range map[string][]int{
		"1-3, 7":                               {1, 2, 3, 7},
		"1, 3, 5, 7, 9, 11, 13, 15 and 2 more": {1, 3, 5, 7, 9, 11, 13, 15, 17, 18},
	} {
		if got := formatRanges(numbers); got != want {
			t.Errorf("%v: want %q, got %q", numbers, want, got)
		}
	}
}
