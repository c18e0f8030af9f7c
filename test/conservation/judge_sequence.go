//go:build linux

package conservation

import (
	"cmp"
	"maps"
	"slices"
)

// position is the place that drm has given to an event of a feed: its drmepoch and drmseq.
type position struct{ epoch, seq int64 }

func (p position) compare(q position) int {
	return cmp.Or(cmp.Compare(p.epoch, q.epoch), cmp.Compare(p.seq, q.seq))
}

// arrival is a message or a gap that a sink or the dead-letter topic has accepted.
type arrival struct {
	position
	destination string // the path, stream, subject or topic; the order of arrivals is known only within one
	number      int    // 0 for a gap
	gap         gap
}

// sequence is a feed as a receiver sees it: without duplicates, and ordered by position. The order of arrival can't
// serve, because it is unknown between destinations, and the request of a killed node may arrive after its successor's.
type sequence struct {
	places  map[int]position // of the first delivery of each message
	numbers []int            // the keys of places, ascending
	gaps    []arrival
}

func newSequence(arrivals []arrival) sequence {
	s := sequence{places: map[int]position{}}
	for _, a := range arrivals {
		switch first, seen := s.places[a.number]; {
		case a.number == 0:
			s.gaps = append(s.gaps, a)
		case !seen || a.compare(first) < 0:
			s.places[a.number] = a.position
		}
	}
	s.numbers = slices.Sorted(maps.Keys(s.places))
	return s
}

// listGapsAt returns the gaps that stand between the two neighbours of a missing message.
func (s sequence) listGapsAt(number int) (gaps []gap) {
	next, _ := slices.BinarySearch(s.numbers, number)
	for _, a := range s.gaps {
		if (next == 0 || a.compare(s.places[s.numbers[next-1]]) > 0) && (next == len(s.numbers) || a.compare(s.places[s.numbers[next]]) < 0) {
			gaps = append(gaps, a.gap)
		}
	}
	return gaps
}

// findProblems checks the order of the feed of r, and bounds its duplicates.
func (s sequence) findProblems(r record) []string {
	found := violators{}
	for i, n := range s.numbers {
		if i > 0 && s.places[n].compare(s.places[s.numbers[i-1]]) <= 0 {
			found.add("want a drmepoch and drmseq above those of the message before; got lower ones", n)
		}
	}
	type stream struct {
		destination string
		epoch       int64
	}
	type reading struct {
		number int
		epoch  int64
	}
	newest, readings, arrived := map[stream]int64{}, map[reading]int{}, map[arrival]bool{}
	for _, a := range r.arrivals {
		if arrived[a] {
			if !r.resends {
				found.add("want each event once, because no attempt has failed; got one twice (0 is a gap)", a.number)
			}
			continue
		}
		arrived[a] = true
		at := stream{a.destination, a.epoch}
		if a.seq < newest[at] && !r.rejects {
			found.add("want them to arrive in the order of drmseq; got them after a later event (0 is a gap)", a.number)
		}
		newest[at] = max(newest[at], a.seq)
		read := reading{a.number, a.epoch}
		if a.destination != deadLetterTopic && a.number != 0 { // an attempt that was given up may have arrived too
			readings[read]++
			if violation := r.judgeReading(a, s.places[a.number], readings[read]); violation != "" {
				found.add(violation, a.number)
			}
		}
	}
	return found.listProblems()
}

// judgeReading returns why drm should not have read the message of a, or "". first is the position of its first
// delivery, and count says how often the run of a has read it by now.
func (r record) judgeReading(a arrival, first position, count int) string {
	switch {
	case a.position == first:
	case !r.replays:
		return "want them under one position, because the source sends nothing twice; got several"
	case a.number <= r.warmUp:
		return "want them once, because the stored position had passed them before the fault; got them again"
	case count > 2 || count == 2 && !r.reconnects:
		return "want them at most once for each connection; got them more often"
	}
	return ""
}
