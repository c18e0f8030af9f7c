//go:build linux && e2e

package overload

import (
	"io"
	"regexp"
	"slices"
	"strconv"
	"sync"
)

// The members of a CloudEvent that identify a message. In the entry of a Redis stream, the message is a string.
var (
	feedMember = regexp.MustCompile(`"source":"[^"]*/([^"/]+)"`)
	gapMember  = regexp.MustCompile(`"type":"[^"]*\.gap"`)
	seqMember  = regexp.MustCompile(`"seq\\?":(\d+)`)
)

// arrival is a message or a gap at a sink.
type arrival struct {
	isGap     bool
	seq, size int // size is that of the request, in bytes
}

// arrivals records what the sinks have accepted from each feed, in order. It is safe for concurrent use.
type arrivals struct {
	mu     sync.Mutex
	byFeed map[string][]arrival
}

// record reads one CloudEvent. It keeps only the first kilobyte, so that hundreds of large requests take no memory.
func (a *arrivals) record(body io.Reader) {
	head, headErr := io.ReadAll(io.LimitReader(body, 1<<10))
	rest, err := io.Copy(io.Discard, body)
	feed, seq := feedMember.FindSubmatch(head), seqMember.FindSubmatch(head)
	got := arrival{isGap: gapMember.Match(head), size: len(head) + int(rest)}
	if headErr != nil || err != nil || feed == nil || seq == nil && !got.isGap {
		return
	}
	if seq != nil {
		got.seq, _ = strconv.Atoi(string(seq[1]))
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byFeed == nil {
		a.byFeed = map[string][]arrival{}
	}
	a.byFeed[string(feed[1])] = append(a.byFeed[string(feed[1])], got)
}

// countFeeds returns the number of feeds that have delivered anything.
func (a *arrivals) countFeeds() int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return int64(len(a.byFeed))
}

// countMessages returns how many distinct messages of the feeds name-0, name-1 and so on have arrived whole, and how
// many others have a gap between their neighbours.
func (a *arrivals) countMessages(name string, l load) (whole, inGaps int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i := range l.feeds {
		list := a.byFeed[name+"-"+strconv.Itoa(i)]
		for seq := 1; seq <= l.count; seq++ {
			if slices.ContainsFunc(list, func(got arrival) bool { return got.seq == seq && got.size > l.size }) {
				whole++
			} else if hasGapAt(list, seq) {
				inGaps++
			}
		}
	}
	return whole, inGaps
}

// hasGapAt reports whether a gap is the last arrival before the first message above seq, or before the end of list.
func hasGapAt(list []arrival, seq int) bool {
	if next := slices.IndexFunc(list, func(got arrival) bool { return got.seq > seq }); next >= 0 {
		list = list[:next]
	}
	return len(list) > 0 && list[len(list)-1].isGap
}
