package stream

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

var limits = Limits{Timeout: 30 * time.Second, MaxSize: 100}

func parseInChunks(text string, size int, sse bool) (all []Event, err error) {
	p := &parser{sse: sse, limit: limits.MaxSize}
	for chunk := range slices.Chunk([]byte(text), size) {
		events, err := p.parseChunk(chunk)
		if all = append(all, events...); err != nil {
			return all, err
		}
	}
	return all, nil
}

var samples = map[string]string{
	"data: a\rdata: b\r\r":                          `||"a\nb"`,
	"data: a\r\ndata:  b\r\n\r\ndata:c\n\r":         `||"a\n b" ||"c"`,
	"\ufeffdata: a\n\n\ufeffdata: b\n\n":            `||"a"`,
	": comment\n\nevent: x\n\ndata\n\ndata: cut\n":  `||""`,
	"id: 1\nevent: x\ndata: a\n\ndata: b\n\n":       `1|x|"a" 1||"b"`,
	"id: 1\n\nid: \x00\ndata: a\n\nid\ndata: b\n\n": `1||"a" ||"b"`,
	"Data: a\ndata: \xff\n\n":                       "||\"\ufffd\"",
}

func TestParserFollowsTheStandard(t *testing.T) {
	for text, want := range samples {
		for _, size := range []int{1, len(text)} {
			events, err := parseInChunks(text, size, true)
			var got []string
			for _, e := range events {
				got = append(got, fmt.Sprintf("%s|%s|%q", e.ID, e.Name, e.Data))
			}
			if err != nil || strings.Join(got, " ") != want {
				t.Errorf("%q in chunks of %d: %s, %v; want %s", text, size, got, err, want)
			}
		}
	}
	for _, text := range []string{strings.Repeat("x", 101), strings.Repeat("data\n", 101)} {
		if _, err := parseInChunks(text, 7, true); !errors.Is(err, errTooLarge) {
			t.Errorf("%.20q: %v", text, err)
		}
	}
}

func FuzzParser(f *testing.F) {
	for text := range samples {
		f.Add(text, uint8(0), true)
	}
	f.Fuzz(func(t *testing.T, text string, size uint8, sse bool) {
		whole, wholeErr := parseInChunks(text, len(text)+1, sse)
		split, splitErr := parseInChunks(text, int(size)+1, sse)
		if !reflect.DeepEqual(whole, split) || !errors.Is(wholeErr, splitErr) {
			t.Errorf("at once: %v, %v; in chunks: %v, %v", whole, wholeErr, split, splitErr)
		}
	})
}

// An event is written as id=data, and | is a reconnect. In the result, ? is a generated id, # a hash and ! a gap.
func TestMessageIDsAndGaps(t *testing.T) {
	for name, c := range map[string]struct{ events, want string }{
		"positions":          {"9=a 10=a | 11=b", "9 10 11"},
		"sparse positions":   {"10=a 20=a | 35=b", "10 20 35"},
		"inclusive replay":   {"1=a 2=b | 2=b 3=c", "1 2 2 3"},
		"no replay":          {"1=a 2=b | 7=c", "1 2 ! 7"},
		"restarting counter": {"1=a 2=b | 1=c 2=d 3=e", "1 2 ! 1# 2# 3"},
		"unordered ids":      {"m=a c=a | x=a", "m c# ! x"},
		"unordered ids, and a server that refuses": {"mm=a cc=a | xx=a", "mm cc# xx"},
		"unordered numbers":                        {"70=a 20=a 50=a | 90=a", "70 20# 50# ! 90"},
		"one random id":                            {"5f3a=a | c0de=a", "5f3a ! c0de"},
		"numbered names":                           {"e9=a | e10=a", "e9 e10"},
		"rising opaque ids":                        {"az=a by=a cx=a dw=a ev=a fu=a gt=a hs=a ir=a | jq=a", "az by cx dw ev fu gt hs ir jq"},
		"one device":                               {"oven=a oven=a | oven=a", "oven ? ! ?"},
		"one event each":                           {"oven=a | oven=b", "oven ! oven#"},
		"two devices":                              {"b=x a=x b=x a=x", "b a# ? ?"},
		"some ids":                                 {"7=a =a =a | =a", "7 ? ? ! ?"},
	} {
		var ids IDs
		var got []string
		last := ""
		for n, connection := range strings.Split(c.events, "|") {
			identifier, resumes := NewIdentifier(&ids, last, strings.HasSuffix(name, "refuses"))
			for i, event := range strings.Fields(connection) {
				id, data, _ := strings.Cut(event, "=")
				if id != "" {
					last = id
				}
				id, jumped := identifier.Identify(Event{ID: last, Data: []byte(data), ownID: id != ""})
				if n > 0 && i == 0 && (jumped || !resumes) {
					got = append(got, "!")
				}
				if base, _, hashed := strings.Cut(id, "-"); hashed {
					id = base + "#"
				} else if id == "" {
					id = "?"
				}
				got = append(got, id)
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

// playBody returns a body that has one part every second, and then stays open for a while.
func playBody(linger time.Duration, parts ...string) (body io.Reader, abort func()) {
	r, w := io.Pipe()
	go func() {
		defer w.Close()
		for _, part := range parts {
			time.Sleep(time.Second)
			_, _ = io.WriteString(w, part)
		}
		time.Sleep(linger)
	}()
	return r, func() { r.Close() }
}

func TestTimeoutsAndTheStartOfAGap(t *testing.T) {
	comments := append([]string{"data: a\n\n"}, slices.Repeat([]string{":\n"}, 99)...)
	for name, c := range map[string]struct {
		parts      []string
		idle, sink time.Duration
		want       string
	}{
		"silence":       {parts: []string{"data: a\n\n"}, want: "31s, gap from 1s: silent: no data for 30s"},
		"keep-alives":   {parts: comments, want: "2m10s, gap from 1m40s: silent: no data"},
		"no events":     {parts: comments, idle: 9500 * time.Millisecond, want: "10.5s, gap from 10s: silent: no event"},
		"half an event": {parts: []string{"data: a\n\n", "data: b\n"}, want: "32s, gap from 1s"},
		"slow sink":     {parts: []string{"data: a\n\n", "data: b\n\n"}, sink: time.Minute, want: "2m31s, no start"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, began := New(new(Defaults()), SSE), time.Now()
			s.IdleTimeout = cluster.Duration(c.idle)
			body, abort := playBody(time.Hour, c.parts...)
			err := s.Read(body, limits, abort, func(events []Event) error {
				time.Sleep(c.sink * time.Duration(len(events)))
				return nil
			})
			start := fmt.Sprint("gap from ", s.Gap.From.Sub(began))
			if s.Gap.From.IsZero() {
				start = "no start"
			}
			if got := fmt.Sprintf("%s, %s: %v", time.Since(began), start, err); !strings.HasPrefix(got, c.want) {
				t.Errorf("%s: %s; want %s", name, got, c.want)
			}
			time.Sleep(2 * time.Hour)
		})
	}
}

func TestReconnectFollowsRetry(t *testing.T) {
	s := New(new(Defaults()), SSE)
	backoff := s.Reconnect.Delays(0)
	backoff.Jitter = "none"
	findDelay := func(err error, asked time.Duration) time.Duration {
		f := &pipeline.Failure{Err: err, MinDelay: asked}
		s.DescribeEnd(f, time.Hour)
		return f.NextDelay(&backoff)
	}
	for _, text := range []string{"retry: 200\n", "", "retry: -1\nretry: 5s\n"} {
		err := s.Read(strings.NewReader(text), limits, func() {}, func([]Event) error { return nil })
		if delay := findDelay(err, 0); delay < 200*time.Millisecond || delay > 250*time.Millisecond {
			t.Errorf("after %q: %s", text, delay)
		}
	}
	if delay := findDelay(io.EOF, 0); delay != 2*time.Second {
		t.Errorf("after a failed attempt: %s", delay)
	}
	if delay := findDelay(io.EOF, time.Minute); delay < time.Minute {
		t.Errorf("after Retry-After: %s", delay)
	}
}

// Each digit of a response is a line, and takes a second.
func TestProbeDistinguishesStreamsFromDownloads(t *testing.T) {
	for responses, want := range map[string]string{
		"12 12345":          "body:12 body:12345",
		"12345 12345 12345": "lines:12345 body:12345 body:12345",
		"1234 5678 9":       "lines:1234 lines:5678 lines:9",
	} {
		synctest.Test(t, func(t *testing.T) {
			s := New(new(Defaults()), "")
			var got []string
			for response := range strings.FieldsSeq(responses) {
				body, abort := playBody(0, strings.SplitAfter(strings.Join(strings.Split(response, ""), "\n"), "\n")...)
				if probe, _ := s.Detect(http.Header{"Content-Type": {"application/x-ndjson"}}); probe {
					var stop func()
					body, stop = s.Probe(t.Context(), body, limits, nil)
					t.Cleanup(stop)
				}
				if s.Framing == "" {
					text, err := io.ReadAll(body)
					got, s.Finite = append(got, "body:"+strings.ReplaceAll(string(text), "\n", "")), err == nil
					continue
				}
				got = append(got, "lines:")
				_ = s.Read(body, limits, abort, func(events []Event) error {
					for _, e := range events {
						got[len(got)-1] += string(e.Data)
					}
					return nil
				})
			}
			if strings.Join(got, " ") != want {
				t.Errorf("%s: got %s, want %s", responses, got, want)
			}
		})
	}
}
