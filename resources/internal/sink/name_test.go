package sink

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/testing/metertest"
)

// makeMessages returns one message for each of the data.
func makeMessages(data ...string) []Message {
	messages := sampleMessages(len(data))
	for i := range messages {
		messages[i].Data = []byte(data[i])
	}
	return messages
}

func TestNameFromMessage(t *testing.T) {
	m := makeMessages(`{"s": "BTC_DAI", "odd": "a.b/{id} *%ä", "n": 12345678901234567890123, "e": "", "o": {"l": [true], "a-b": 1.5}}`)[0]
	for _, test := range []struct {
		syntax     *nameSyntax
		text, want string // want is empty for an error
	}{
		{keySyntax, "t.{data.s}", "t.BTC_DAI"},
		{keySyntax, "{kind}.${lower(data.s)}.{id}", "websocket.btc_dai.feed"},
		{keySyntax, "{{data.s}}.{data}.{my-data.x}", "{BTC_DAI}.{data}.{my-data.x}"},
		{keySyntax, "{data.n}:{data.o.l[0]}:{data.o['a-b']}", "12345678901234567890123:true:1.5"},
		{keySyntax, "{data.x?.y ?? 'other'}", "other"},
		{keySyntax, "{data.odd}", "a.b/%7Bid%7D%20*%25%C3%A4"},
		{keySyntax, "t.{'a'+data.odd[:1]}", "t.aa"},
		{subjectSyntax, "{data.odd}", "a%2Eb/{id}%20%2A%25%C3%A4"},
		{topicSyntax, "{data.odd}", "a.b_x2F_x7Bid_x7D_x20_x2A_x25_xC3_xA4"},
		{topicSyntax, "{data.s}", "BTC_DAI"},
		{keySyntax, "t.{data.x}", ""},
		{keySyntax, "t.{data.x.y}", ""},
		{keySyntax, "t.{data.e}", ""},
		{keySyntax, "t.{data.o}", ""},
	} {
		name, err := parseName(test.text, test.syntax)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := name.expand(m); got != test.want || (err != nil) != (got == "") {
			t.Errorf("%s becomes %q (%v), want %q", test.text, got, err, test.want)
		}
	}
}

// nameFor returns the name that text gives a message of the resource id, with the given data.
func nameFor(t *testing.T, syntax *nameSyntax, text, id, data string) string {
	t.Helper()
	name, err := parseName(text, syntax)
	got, expandErr := name.expand(Message{Source: "drm/websocket/" + id, Data: []byte(data)})
	if err := errors.Join(err, expandErr); err != nil {
		t.Fatal(err)
	}
	return got
}

func TestIDIsOneToken(t *testing.T) {
	const data = `{"a": "x.y:z"}`
	fits, long := strings.Repeat("j", 126), strings.Repeat("j", 256)
	for _, test := range []struct {
		syntax         *nameSyntax
		text, id, want string
	}{
		{topicSyntax, "t.{id}", "Jo_ann-1", "t.Jo_ann-1"},
		{topicSyntax, "t.{id}", "jo+ann@example.com", "t.jo_x2Bann_x40example_x2Ecom"},
		{topicSyntax, "t.{id}", "jo_x2Bann", "t.jo_x5Fx2Bann"},
		{topicSyntax, "t.{id}", fits, "t." + fits},
		{topicSyntax, "t.{id}.{data.a}", "shop.eu", "t.shop_x2Eeu.x.y_x3Az"},
		{topicSyntax, "{data.a}.{id}", "shop", "x.y_x3Az.shop"},
		{topicSyntax, "{data.a}.{id}.{data.a}", "shop", "x_x2Ey_x3Az.shop.x_x2Ey_x3Az"},
		{subjectSyntax, "{kind}.{id}", "jo_ann+1@a.b", "websocket.jo_ann+1@a%2Eb"},
		{subjectSyntax, "t.{id}", long, "t." + long},
		{keySyntax, "t:{id}:{data.a}", "a.b:c_d", "t:a%2Eb%3Ac_d:x.y:z"},
		{keySyntax, "t.${id}", long, "t.$" + long},
		{pathSyntax, "{kind}/{id}.jsonl", "a.b:c", "websocket/a.b:c.jsonl"},
	} {
		if got := nameFor(t, test.syntax, test.text, test.id, data); got != test.want {
			t.Errorf("%s of %s becomes %s, want %s", test.text, test.id, got, test.want)
		}
	}
}

// No choice of ids and values gives two resources one name, also if one imitates the other's escapes or hash.
func TestDifferentIDsGetDifferentNames(t *testing.T) {
	long := strings.Repeat("j", 200)
	ids := []string{"a", "b", "a.b", "a:b", "a_b", "a+b", "a_x2Eb", "a_x5Fx2Eb", "b.a", long + "a", long + "b", nameFor(t, topicSyntax, "t.{id}", long+"a", "")[2:]}
	values := []string{"a", "b", "a.b", "b.a", "a:b", "b:a"}
	for syntax, texts := range map[*nameSyntax]string{
		topicSyntax:   "t.{id} t.{id}.{data[0]} {data[0]}.{id} {data[0]}.{id}.{data[1]}",
		subjectSyntax: "t.{id} t.{id}.{data[0]} {data[0]}.{id}.{data[1]}",
		keySyntax:     "t.{id}.{data[0]} t:{id}:{data[0]} {data[0]}:{id}:{data[1]}",
	} {
		for text := range strings.FieldsSeq(texts) {
			owners := map[string]string{}
			for _, id := range ids {
				for i := range len(values) * len(values) {
					name := nameFor(t, syntax, text, id, fmt.Sprintf("[%q, %q]", values[i/len(values)], values[i%len(values)]))
					if owner, taken := owners[name]; taken && owner != id || syntax == topicSyntax && events.CheckTopic(name) != nil {
						t.Fatalf("%s gives %s for %s, and for %q; want a valid name of its own", text, name, id, owner)
					}
					owners[name] = id
				}
			}
		}
	}
}

// Any value gives a valid name of bounded length, and different values give different names.
func FuzzNames(f *testing.F) {
	f.Add("a/b", "a_x2Fb")
	f.Add("a b", "a%20b")
	f.Add("$JS.>\r\n", "{data.s}}")
	f.Add(strings.Repeat("ä", 200)+"a", strings.Repeat("ä", 200)+"b")
	valid := map[*nameSyntax]*regexp.Regexp{
		keySyntax:     regexp.MustCompile(`^t\.[^{}\s]{1,128}$`),
		subjectSyntax: regexp.MustCompile(`^t\.[^.*>$\s]{1,128}$`),
		topicSyntax:   regexp.MustCompile(`^t\.[\w.-]{1,126}$`),
	}
	f.Fuzz(func(t *testing.T, a, b string) {
		_ = checkTaggedName("stream", b) // must not panic
		a, b = strings.ToValidUTF8(a, ""), strings.ToValidUTF8(b, "")
		if a == "" || b == "" || a == b {
			t.Skip()
		}
		for syntax, pattern := range valid {
			name, _ := parseName("t.${data}", syntax)
			got, err := name.expandAll(makeMessages(string(scan.AppendText(nil, a)), string(scan.AppendText(nil, b))))
			if err != nil || got[0] == got[1] || !pattern.MatchString(got[0]) || !pattern.MatchString(got[1]) {
				t.Errorf("%q and %q become %q (%v), want different matches of %s", a, b, got, err, pattern)
			}
		}
	})
}

// A mistaken placeholder is an error, which a stored spec survives if a release accepted it.
func TestMistakenPlaceholders(t *testing.T) {
	const redis, nats = `"type": "redis", "url": "redis://x", "stream"`, `"type": "nats", "url": "nats://x", "subject"`
	const eventType = `"type": "event", "topic": "t", "event_type"`
	for _, test := range []struct{ field, names, want string }{
		{redis, "t.{data.s} t.${data.s} {{data.s}} {user1} {node} {event.log} {app.v1} {data} {}", "valid"},
		{redis, "{dta.s} {Data.s} {msg.s} {{.s}} {data.s {data.} ${ENV} ${id}", "overlooked"},
		{nats, "t.{data.a.b} t.${data.n>1}.{id}", "valid"},
		{nats, "t.${id}", "overlooked"},
		{nats, "t.{s} t.${s} t.{data.} t..{data.s} *.{data.s}", "invalid"},
		{`"type": "event", "topic"`, "{data.s} t.${data.s}", "valid"},
		{`"type": "event", "topic"`, "t/{data.s} t.${id}", "invalid"},
		{eventType, "{data.s} order/${data.s}:{id} drmx.{kind} größe", "valid"},
		{eventType, "drm drm.{data.s} t.{s} t.{data.} t.* 100% t\u200b", "invalid"},
		{`"type": "file", "path"`, "{data.s} ${data.s}", "invalid"},
		{`"type": "http", "url"`, "https://x/{data.s} https://x/{id}", "overlooked"},
	} {
		for name := range strings.FieldsSeq(test.names) {
			var s struct {
				Sink Spec `json:"sink"`
			}
			err := specs.Decode(fmt.Appendf(nil, `{"sink": {%s: %q}}`, test.field, name), &s, s.Sink.Check)
			if (err == nil) != (test.want == "valid") || cluster.IsTolerated(err) != (test.want == "overlooked") {
				t.Errorf("%s: %s gives %v, want it to be %s", test.field, name, err, test.want)
			}
		}
	}
}

// A message without a value becomes a gap or a dead letter at once, even if no other message follows it.
func TestNamelessMessage(t *testing.T) {
	const deadLetters = `, "on_error": "dead_letter", "dead_letter": {"topic": "dead"}`
	for fields, want := range map[string]string{
		`"t.{data.s}"`:                                "[t.a t._gap t.b t._gap], 2 dropped, settled to 4",
		`"t.{data.s}"` + deadLetters:                  "[t.a t.b dead dead], 0 dropped, settled to 4",
		`"t", "event_type": "{data.s}"`:               "[t/a t t/b t], 2 dropped, settled to 4",
		`"t", "event_type": "{data.s}"` + deadLetters: "[t/a t/b dead dead], 0 dropped, settled to 4",
	} {
		synctest.Test(t, func(t *testing.T) {
			var topics []string
			owner, count := &gatedStdout{dropped: map[string]int{}}, metertest.New()
			set := NewSet(Options{
				Meter: count.Meter,
				Publish: func(_ context.Context, all []events.Event, _ bool) []events.Receipt {
					for _, e := range all {
						if e.Type == "a" || e.Type == "b" {
							e.Topic += "/" + e.Type
						}
						topics = append(topics, e.Topic)
					}
					return make([]events.Receipt, len(all))
				},
			})
			b := &owner.buffer
			b.Open(set, readSpec(t, `{"type": "event", "topic": `+fields+`}`), nil, cluster.Claim{Held: t.Context()}, newIdleCache(), owner)
			defer b.Close(nil)
			ctx := t.Context()
			if err := errors.Join(b.Push(ctx, textItem(`{"s":"a"}`)), b.Push(ctx, textItem(`{}`)), b.Push(ctx, textItem(`{"s":"b"}`)), b.Push(ctx, textItem(`pong`)), b.Flush()); err != nil {
				t.Fatal(err)
			}
			if got := fmt.Sprintf("%v, %d dropped, settled to %d", topics, count.Lost(), owner.sent.Load()); got != want {
				t.Errorf("published to %s, want %s", got, want)
			}
		})
	}
}

func TestCheckNames(t *testing.T) {
	for spec, want := range map[string]string{
		`{"type": "stdout"}`: "<nil>",
		`{"type": "event", "topic": "t.{id}.{data.id}", "event_type": "{data.room ?? 'none'}"}`: "<nil>",
		`{"type": "event", "topic": "t.{data.id}.{data.room}"}`:                                 "sink.topic has {data.room}",
		`{"type": "event", "topic": "t", "event_type": "{data.room.name}"}`:                     "sink.event_type has {data.room.name}",
		`{"type": "nats", "url": "nats://x", "subject": "{data.room}"}`:                         "sink.subject has",
		`{"type": "redis", "url": "redis://x", "stream": "{tag}.{data.room}"}`:                  "sink.stream has",
		`{"type": "redis", "url": "redis://x", "channel": "{data.room}"}`:                       "sink.channel has",
	} {
		if err := readSpec(t, spec).CheckNames([]byte(`{"id": "KEY", "removed": true}`)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", spec, err, want)
		}
	}
}

func TestEveryTopicHasBackpressure(t *testing.T) {
	var asked []string
	set := NewSet(Options{Full: func(_ context.Context, topic string) error {
		asked = append(asked, topic)
		return nil
	}, Publish: func(_ context.Context, all []events.Event, _ bool) []events.Receipt {
		return make([]events.Receipt, len(all))
	}})
	s := set.open(readSpec(t, `{"type": "event", "topic": "${data}"}`), ignore)
	if err := s.attempt(t.Context(), makeMessages("a", "b", "a")); err != nil || !slices.Equal(asked, []string{"a", "b"}) {
		t.Errorf("checked the topics %v (%v), want a and b", asked, err)
	}
}

// expectUnsent makes one attempt, and expects it to leave the messages with the given sequence numbers.
func expectUnsent(t *testing.T, s Sink, batch []Message, reason string, want ...uint64) {
	t.Helper()
	var got []uint64
	err := s.attempt(t.Context(), batch)
	if partial, ok := errors.AsType[*partialError](err); ok {
		for _, m := range partial.messages {
			got = append(got, m.Seq)
		}
	}
	if !slices.Equal(got, want) || !strings.Contains(fmt.Sprint(err), reason) {
		t.Errorf("%v are unsent (%v), want %v (%s)", got, err, want, reason)
	}
}

func TestNamesAreLimited(t *testing.T) {
	for placeholders, isRefused := range map[int]bool{100: false, 130: true} {
		name := strings.Repeat("{data.s}", placeholders)
		for _, err := range []error{(&natsSpec{Subject: name}).check(), (&redisSpec{Stream: name}).check(), (&redisSpec{Channel: name}).check()} {
			if strings.Contains(fmt.Sprint(err), "more than 16384 bytes") != isRefused {
				t.Errorf("%d placeholders: got %v; want a refusal for the length: %t", placeholders, err, isRefused)
			}
		}
	}
}
