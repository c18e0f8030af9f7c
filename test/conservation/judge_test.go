//go:build linux

package conservation

import (
	"encoding/json"
	"fmt"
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

	lossless  = rules{lossless: true}
	numberOne = map[int]bool{1: true}
	gapAtNoon = []arrival{{gap: gap{From: noon, To: noon}}}
)

func TestGapIncludesASecondBeforeItsStart(t *testing.T) {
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
		"lies within a slow send":   {gapAtNoon[0].gap, slow, true},
	} {
		if got := c.gap.includesTimeOf(c.m); got != c.want {
			t.Errorf("a gap that %s: want %v, got %v", name, c.want, got)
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
		"gap":                            {record{arrivals: gapAtNoon}, goodMessage, inGap},
		"gap at another time":            {record{arrivals: []arrival{{gap: gap{To: noon.Add(-1)}}}}, goodMessage, outsideGapTimes},
		"gap, lossless":                  {record{rules: lossless, arrivals: gapAtNoon}, goodMessage, needlesslyLost},
		"gap, protected":                 {record{protected: 1, arrivals: gapAtNoon}, goodMessage, needlesslyLost},
		"gap, replayable":                {record{replays: true, arrivals: gapAtNoon}, goodMessage, needlesslyLost},
		"gap, forgotten":                 {record{replays: true, arrivals: gapAtNoon}, forgottenMessage, inGap},
		"forgotten without a gap":        {record{replays: true}, forgottenMessage, vanished},
		"gap, bad":                       {record{rules: lossless, replays: true, arrivals: gapAtNoon}, badMessage, inGap},
		"bad without a gap":              {record{}, badMessage, vanished},
		"at the source":                  {record{replays: true, atSource: numberOne}, goodMessage, atSource},
		"at the source, lossless":        {record{rules: lossless, atSource: numberOne}, goodMessage, leftWaiting},
		"at the source, bad":             {record{atSource: numberOne}, badMessage, leftWaiting},
		"at the source, bad, with a gap": {record{atSource: numberOne, arrivals: gapAtNoon}, badMessage, inGap},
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
		"full buffer":   {record{sent: good, overflows: true, status: troubled}, "notice"},
		"dead letter":   {record{sent: bad, deadLetters: numberOne}, ""},
		"not decided":   {record{sent: good}, ""},
	} {
		c.r.arrivals = gapAtNoon
		got := judgeFeed(c.r).problems
		if c.want == "" && len(got) > 0 || c.want != "" && (len(got) != 1 || !strings.Contains(got[0], c.want)) {
			t.Errorf("%s: want a problem with %q, got %q", name, c.want, got)
		}
	}
}

// A feed is written as its arrivals, N@EPOCH.SEQ, where the number 0 is a gap without from. Messages 2 to 4 are judged.
func TestJudgeChecksTheSequence(t *testing.T) {
	for name, c := range map[string]struct {
		r        record
		arrivals string
		want     string // part of the first problem; empty for none
	}{
		"a gap in place":           {record{}, "2@1.1 0@2.1 4@2.2", ""},
		"a gap too early":          {record{}, "0@1.1 2@1.2 4@2.1", "messages 3: want them delivered"},
		"a gap too late":           {record{}, "2@1.1 4@2.1 0@2.2", "messages 3: want them delivered"},
		"one gap for two holes":    {record{}, "1@1.1 3@1.3 0@1.4 5@1.5", "messages 2: want them delivered"},
		"a late request":           {record{}, "0@2.1 4@2.2 2@1.1", ""},
		"swapped when read":        {record{}, "2@1.1 4@1.2 3@1.3", "above those of the message before"},
		"swapped when sent":        {record{}, "2@1.1 4@1.3 3@1.2", "in the order of drmseq"},
		"a gap that is overtaken":  {record{}, "2@1.1 4@1.3 0@1.2", "in the order of drmseq"},
		"overtaken by a probe":     {record{rejects: true}, "2@1.1 4@1.3 0@1.2", ""},
		"sent twice":               {record{}, "2@1.1 3@1.2 3@1.2 4@1.3", "each event once"},
		"sent twice after a fault": {record{resends: true}, "2@1.1 3@1.2 3@1.2 4@1.3", ""},
		"read twice":               {record{}, "2@1.1 3@1.2 3@2.1 4@2.2", "under one position"},
		"replayed":                 {record{replays: true}, "2@1.1 3@1.2 3@2.1 4@2.2", ""},
		"replayed from the start":  {record{replays: true, warmUp: 1}, "1@1.1 1@2.1 2@2.2 3@2.3 4@2.4", "stored position"},
		"replayed in one run":      {record{replays: true}, "2@1.1 3@1.2 3@1.3 4@1.4", "once for each connection"},
	} {
		c.r.delivered = map[int]bool{}
		for text := range strings.FieldsSeq(c.arrivals) {
			a := arrival{gap: gap{To: noon}}
			_, err := fmt.Sscanf(text, "%d@%d.%d", &a.number, &a.epoch, &a.seq)
			must(t, err)
			c.r.arrivals, c.r.delivered[a.number] = append(c.r.arrivals, a), true
		}
		for number := 2; number <= 4; number++ {
			c.r.sent = append(c.r.sent, message{number: number, earliest: noon, latest: noon})
		}
		got := judgeFeed(c.r).problems
		if (c.want == "") != (len(got) == 0) || len(got) > 0 && !strings.Contains(got[0], c.want) {
			t.Errorf("%s: want a problem with %q, got %q", name, c.want, got)
		}
	}
}

func TestFeedChecksContentAndDestination(t *testing.T) {
	f := &feed{sink: &sinkType{destination: "{id}.{data.part}"}, id: "x", journal: newJournal()}
	f.record.delivered = map[int]bool{}
	must(t, f.journal.add([]int{0}, nil))
	for _, c := range []struct{ destination, sender, want string }{
		{"x.a", "x", "<nil>"}, {"y.a", "x", "want the destination"}, {"x.b", "x", "want the destination"}, {"x.a", "y", "want the data"},
	} {
		e := cloudEvent{destination: c.destination}
		data := (&feed{id: c.sender}).makePayload(goodMessage)
		must(t, json.Unmarshal([]byte(encodeJSON(object{"drmepoch": "1", "drmseq": 1, "data": data})), &e))
		if got := fmt.Sprint(f.recordDelivery(e)); !strings.HasPrefix(got, c.want) {
			t.Errorf("a message of %s at %s: want %s, got %s", c.sender, c.destination, c.want, got)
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
