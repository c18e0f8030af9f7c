//go:build linux

package conservation

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
)

// listDeviceFaults returns the faults of devices, the slowest first. all adds more interruptions and outages.
func listDeviceFaults(all bool) []*fault {
	omitSockets := func(p pair) string { return omitIf(p.source == deviceSocket, "a snapshot is trusted") }
	faults := []*fault{
		{name: "kill_before_answer", resends: true, play: killBeforeAnswers},
		{name: "lists_fail", omit: omitSockets, play: failLists},
		{name: "lists_mislead", omit: omitSockets, play: misleadPolls},
		interruptDuringChurn(absentSink, drainNode, killWorker),
		{
			name: "snapshots_fail", play: spoilSnapshots,
			omit: func(p pair) string { return omitIf(p.source != deviceSocket, "only a socket has snapshots") },
		},
		{
			name: "rejection_overtaken", rejects: true, play: repairOnLaterChange,
			omit: func(p pair) string { return omitIf(p.sink == viaWebhook, "an ordered webhook tries no later event") },
		},
		{name: "states_return", play: returnStates},
	}
	if all {
		faults = append(faults,
			interruptDuringChurn(absentSink, shutDown, restartRuns, pauseFeeds),
			interruptDuringChurn(slowSink, drainNode, killTwice, editSinks),
			interruptDuringChurn(slowSink, loseMachine),
		)
	}
	return faults
}

// returnStates lets devices come back to earlier states, without a fault but a restart of the providers' server.
func returnStates(s *stage) {
	there, back := levels{"d0100": 2, "d0300": absent, "d0500": hidden, "new": 1}, levels{"d0100": 1, "d0300": 1, "d0500": 1, "new": absent}
	for i, changes := range []levels{there, back, there, back} {
		s.setDevices(changes)
		s.awaitCopies(fmt.Sprint("after change ", i+1))
	}
	s.sendDuring(func() {
		s.web.stop()
		s.eachProvider(func(p *provider) { p.churnLocked(100) })
		s.web.start()
		s.awaitPasses("after the restart", 2)
	})
	s.awaitCopies("after the restart")
}

// killBeforeAnswers kills holders that can't know that the subscriber has a change, and changes the device again
// before the next holder starts. Nothing else changes, so a list that returns has the ETag that drm has stored.
func killBeforeAnswers(s *stage) {
	many, some := levels{}, levels{"d0001": 2}
	for n := 500; n < 700; n += 2 { // several batches on two pages
		many[formatKey(n)] = []int{2, 3, absent, hidden}[n/2%4]
		if n%3 == 1 {
			some[formatKey(n)] = 1
		}
	}
	for _, c := range []struct {
		name, key string
		changes   []levels // after each but the last, the holder is killed when the subscriber has the device key
	}{
		{"a changed device goes back", "d0110", []levels{{"d0110": 2}, {"d0110": 1}}},
		{"an added device disappears", "new", []levels{{"new": 1}, {"new": absent}}},
		{"a removed device returns", "d0310", []levels{{"d0310": absent}, {"d0310": 1}}},
		{"a device goes back and forth", "d0910", []levels{{"d0910": 2}, {"d0910": 1}, {"d0910": 2}}},
		{"a removed device stays away", "d0810", []levels{{"d0810": absent, "newer": 1}, {}}},
		{"some of many changes stay", "d0560", []levels{many, some}},
	} {
		s.awaitPasses("before "+c.name, 1) // so that the ETag is stored
		for i, changes := range c.changes {
			level, isLast := changes[c.key], i == len(c.changes)-1
			if isLast {
				s.withholdAnswers(nil)
			} else {
				s.withholdAnswers(selectLevel(c.key, level))
			}
			s.setDevices(changes)
			if i > 0 {
				s.node = s.startNode(fmt.Sprint("heir", len(s.fleet.Nodes())))
			}
			if !isLast {
				s.awaitLevel("before the kill when "+c.name, c.key, level)
				s.killHolder()
				s.eachProvider((*provider).disconnectLocked)
			}
		}
		s.awaitCopies("when " + c.name)
	}
}

// withholdAnswers makes the sinks accept the requests that have a selected event, and never answer them. selects may be
// nil.
func (s *stage) withholdAnswers(selects func(json.RawMessage) bool) {
	for _, k := range s.sinks {
		k.(*httpSink).setWithholding(selects)
	}
}

// selectLevel returns a function that reports whether an event says that a device has a level.
func selectLevel(key string, level int) func(json.RawMessage) bool {
	return func(text json.RawMessage) bool {
		var e deviceEvent
		_ = json.Unmarshal(text, &e) // if it fails, so does mirror.receive
		if e.Data.Snapshot != nil {
			return e.Data.Snapshot[key] == level
		}
		return e.Data.ID == key && e.Data.Level == level
	}
}

func (s *stage) awaitLevel(when, key string, level int) {
	s.awaitMirrors(when, func(_ *provider, sub *subscriber) error {
		if got := sub.levels[key]; got != level {
			return fmt.Errorf("want the level %d for %s, got %d", level, key, got)
		}
		return nil
	})
}

// interruptDuringChurn returns a fault that plays each interruption during an outage, while devices change.
func interruptDuringChurn(o *outage, interruptions ...*interruption) *fault {
	f := &fault{name: o.name, resends: true}
	for _, i := range interruptions {
		f.name += "-" + i.name
		f.ttl = max(f.ttl, i.ttl)
	}
	f.play = func(s *stage) {
		for _, i := range interruptions {
			s.startSpareNodes(i.spareNodes)
			end := o.begin(s)
			s.eachProvider(func(p *provider) { p.churnLocked(100) })
			if o == absentSink {
				s.awaitBlocked()
			}
			i.endRuns(s)
			s.sendDuring(end)
			s.awaitCopies("after " + i.name)
		}
	}
	return f
}

// repairOnLaterChange makes the sink reject everything of a feed until drm tries a later change of the same device,
// which then overtakes the rejected one.
func repairOnLaterChange(s *stage) {
	const key = "d0110"
	repaired := map[string]bool{} // by path; the sink's lock guards it
	for _, k := range s.sinks {
		k.(*httpSink).setRejectsOn(func(path string, batch []json.RawMessage) bool {
			repaired[path] = repaired[path] || slices.ContainsFunc(batch, selectLevel(key, 3))
			return !repaired[path]
		})
	}
	s.setDevices(levels{key: 2})
	s.awaitBlocked()
	s.setDevices(levels{key: 3})
	s.awaitCopies("after the repair")
}

// makeMistakes lets each provider make the mistakes in turn, and then waits until the subscribers have its state. A
// socket is disconnected first, and misses some changes.
func (s *stage) makeMistakes(name string, mistakes ...mistake) {
	s.eachProvider(func(p *provider) {
		p.mistakes = mistakes
		if p.source == deviceSocket {
			p.disconnectLocked()
			p.churnLocked(20)
		}
	})
	s.awaitMirrors("while "+name, func(p *provider, _ *subscriber) error {
		if len(p.mistakes) > 0 {
			return fmt.Errorf("want %d more requests, got none", len(p.mistakes))
		}
		return nil
	})
	s.awaitPasses("after "+name, 1)
	s.awaitCopies("after " + name)
}

// failWith returns a mistake in which devices change, and respond answers in place of the fourth page. Less than half
// of the list is missing then, so max_removal protects nothing.
func failWith(respond http.HandlerFunc) mistake {
	return mistake{4, func(p *provider, l *listing) {
		p.churnLocked(10)
		l.replace = respond
	}}
}

var (
	serverError = failWith(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) })
	noAnswer    = failWith(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	cutBody     = failWith(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "1000")
		fmt.Fprint(w, `{"devices": []}`)
	})
)

// repeat returns a mistake once more than the four passes that a removal can take.
func repeat(m mistake) []mistake { return slices.Repeat([]mistake{m}, 5) }

func failLists(s *stage) {
	s.makeMistakes("a page fails", repeat(serverError)...)
	s.makeMistakes("a page is cut short", repeat(cutBody)...)
}

// misleadPolls serves lists that look complete, and lack devices.
func misleadPolls(s *stage) {
	endAt := func(page int) mistake {
		return mistake{page, func(p *provider, l *listing) {
			if l.Next = ""; p.hasPages() {
				l.Devices = l.Devices[:0]
			} else {
				l.Devices = l.Devices[:(page-1)*pageSize]
			}
		}}
	}
	s.makeMistakes("the list is empty", repeat(endAt(1))...)
	s.makeMistakes("most of the list is missing", repeat(endAt(3))...)

	// Without pages, drm must believe a list that lacks less than half.
	all := s.feeds
	defer func() { s.feeds = all }()
	s.feeds = slices.DeleteFunc(slices.Clone(all), func(f *feed) bool { return !f.mirror.provider.hasPages() })
	s.makeMistakes("the last page is missing once", endAt(5))
	setAfter := func(page int, changes levels) mistake {
		return mistake{page, func(p *provider, _ *listing) { p.setLocked(changes) }}
	}
	// A removal from the first page, once that is read, hides d0200, which is the first of the next. The changes behind the
	// reader put d0200 back there, so three passes in a row lack it. Then an addition makes a page repeat a device.
	var shifts []mistake
	for n := range 3 {
		shifts = append(shifts, setAfter(1, levels{formatKey(n): absent}), setAfter(3, levels{formatKey(n) + "b": 1, formatKey(300 + n): absent}))
	}
	s.makeMistakes("the pages shift", append(shifts, setAfter(1, levels{"d0000": 2}))...)
}

func spoilSnapshots(s *stage) {
	s.makeMistakes("the socket is disconnected")
	s.makeMistakes("snapshots fail", serverError, cutBody, noAnswer)
	s.makeMistakes("a snapshot is older than many messages", mistake{spoil: func(p *provider, _ *listing) { p.churnLocked(500) }})
	s.makeMistakes("a snapshot outlasts its connection", mistake{spoil: func(p *provider, _ *listing) {
		p.churnLocked(20)
		p.disconnectLocked()
		p.churnLocked(20)
	}})
	s.sendDuring(func() {
		for range 3 {
			s.eachProvider((*provider).disconnectLocked)
			s.awaitCopies("when devices change during a reconnect")
		}
	})
}
