//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"
)

const (
	turns = 3
	// goalRelease is the commit of release 0.7; see workload.earlierGoal.
	goalRelease = "5fef99d7"
	// connectSettleDelay outlasts the 5 s in which drm collects garbage early after opening many connections.
	connectSettleDelay = 7 * time.Second
)

// comparison is one run of a workload. All contestants stay up and take turns, so that each meets the same machine.
type comparison struct {
	*workload
	b        *bench
	n        int // number of websockets, polls or webhooks
	variants []variant
	ofPeers  []*contestant
	all      []*contestant
}

// variant is one configuration of drm.
type variant struct {
	current, earlier *contestant // earlier is the -beside build, or nil
}

// measureWorkload compares drm with the peers of p's workload. Each row has the median and the range of the turns.
func (b *bench) measureWorkload(ctx context.Context, p part, n int) ([]row, error) {
	m := &comparison{workload: p.workload, b: b, n: n}
	defer func() {
		for _, c := range m.all {
			c.close()
		}
	}()
	if err := m.startContestants(ctx); err != nil {
		return nil, err
	}
	if err := m.takeTurns(ctx); err != nil {
		return nil, err
	}
	rounds := make([][]row, turns)
	for turn := range turns {
		rounds[turn] = m.reportTurn(p.name, turn)
	}
	return medianRows(rounds), nil
}

// startContestants returns when all contestants are connected and have settled.
func (m *comparison) startContestants(ctx context.Context) error {
	m.addVariant(ctx, "drm", m.workload)
	if w := *m.workload; w.reuseGoal > 0 {
		w.reuse, w.goal = true, w.reuseGoal
		m.addVariant(ctx, "drm with at_least_once and reuse", &w)
	}
	if w := *m.workload; w.randomGoal > 0 {
		w.randomIDs = true
		m.addVariant(ctx, "drm with random ids", &w)
	}
	for _, p := range m.peers {
		m.ofPeers = append(m.ofPeers, m.addContestant(m.workload, p.name, filepath.Join(m.b.peerDir, p.dir), p.start))
	}
	if err := m.runTogether(func(c *contestant) error { return c.start(ctx, m.b.dir) }); err != nil || m.n == 1 && m.messages > 0 {
		return err
	}
	return sleep(ctx, connectSettleDelay)
}

// addVariant adds the current build of drm, and the -beside build if it has the fields that the workload uses.
func (m *comparison) addVariant(ctx context.Context, name string, w *workload) {
	v := variant{current: m.addContestant(w, name, m.b.program, startDRM)}
	if m.b.earlierProgram != "" {
		name += " at " + m.b.beside
		if kind, spec := w.makeSpec(0, w.source.urlPrefix("example.com"), "example.com"); acceptsSpec(ctx, m.b.earlierProgram, kind, spec) {
			v.earlier = m.addContestant(w, name, m.b.earlierProgram, startDRM)
		} else {
			fmt.Fprintf(os.Stderr, "without %s, which rejects the spec … ", name)
		}
	}
	m.variants = append(m.variants, v)
}

func (m *comparison) addContestant(w *workload, name, program string, start func(context.Context, *contestant) error) *contestant {
	c := &contestant{workload: w, n: m.n, name: name, program: program, startProgram: start}
	m.all = append(m.all, c)
	return c
}

// runTogether calls do for all contestants concurrently.
func (m *comparison) runTogether(do func(*contestant) error) error {
	errs := make([]error, len(m.all))
	var running sync.WaitGroup
	for i, c := range m.all {
		running.Go(func() { errs[i] = c.explainError(do(c)) })
	}
	running.Wait()
	return errors.Join(errs...)
}

// takeTurns sets the costs of all contestants. After a warm-up, each turn begins with another contestant.
func (m *comparison) takeTurns(ctx context.Context) error {
	if m.source == fromPolls { // polling can't be paused
		if err := m.takeTurnsTogether(ctx, countPolls); err != nil {
			return err
		}
		return m.runTogether(func(c *contestant) error { return c.checkPolledMessages(ctx) })
	}
	for _, c := range m.all {
		if err := c.passMessages(ctx, m.countTurnMessages(m.n)/2); err != nil {
			return c.explainError(err)
		}
	}
	for turn := range turns {
		for i := range m.all {
			c := m.all[(i+turn)%len(m.all)]
			if err := c.measureTurn(ctx, turn, passTurnMessages); err != nil {
				return c.explainError(err)
			}
		}
	}
	if m.idleFor > 0 {
		return m.takeTurnsTogether(ctx, stayIdle)
	}
	return nil
}

func (m *comparison) takeTurnsTogether(ctx context.Context, load turnLoad) (err error) {
	for turn := 0; turn < turns && err == nil; turn++ {
		err = m.runTogether(func(c *contestant) error { return c.measureTurn(ctx, turn, load) })
	}
	return err
}

// reportTurn returns the rows of one turn: each contestant's cost, and drm's ratio to each peer.
func (m *comparison) reportTurn(part string, turn int) (rows []row) {
	what, unit, scale := "CPU time per message", "µs", 1e6
	if m.idleFor > 0 {
		what, unit, scale = "share of a core", "%", 100
	}
	makeRow := func(v variant, what, unit string, figure func(cost) float64) row {
		r := valueRow(what, m.n, figure(v.current.costs[turn]), unit)
		if v.earlier != nil {
			return r.withEarlier(figure(v.earlier.costs[turn]))
		}
		return r
	}
	addCost := func(v variant) {
		rows = append(rows, makeRow(v, part+": "+v.current.name+", "+what, unit, func(c cost) float64 { return c.total * scale }))
		if v.current.storePIDs != nil {
			rows = append(rows, makeRow(v, "  of that, in its stores", unit, func(c cost) float64 { return c.stores * scale }))
		}
	}
	for _, v := range m.variants {
		withGoal := len(rows)
		if addCost(v); m.idleFor == 0 {
			withGoal = len(rows)
		}
		for _, p := range m.ofPeers {
			rows = append(rows, makeRow(v, "  "+v.current.name+" / "+p.name, "", func(c cost) float64 { return c.total / p.costs[turn].total }))
		}
		if v.current.goal > 0 {
			rows[withGoal] = rows[withGoal].atMost(v.current.goal)
		}
		rows = append(rows, m.compareOwn(v, turn)...)
	}
	for _, p := range m.ofPeers {
		addCost(variant{current: p})
	}
	return rows
}

// compareOwn returns the rows that compare v with another drm, and for polls over TLS, the row of their handshakes.
func (m *comparison) compareOwn(v variant, turn int) (rows []row) {
	addRatio := func(other *contestant, goal float64) {
		ratio := v.current.costs[turn].total / other.costs[turn].total
		rows = append(rows, valueRow("  "+v.current.name+" / "+other.name, m.n, ratio, "").atMost(goal))
	}
	if v.current.randomIDs {
		addRatio(m.variants[0].current, m.randomGoal)
	}
	if v.earlier != nil && m.earlierGoal > 0 && m.b.beside == goalRelease {
		addRatio(v.earlier, m.earlierGoal)
	}
	if m.secure && m.source == fromPolls {
		rows = append(rows, valueRow("  TLS handshakes per poll", m.n, v.current.costs[turn].handshakes, "").exactly(0))
	}
	return rows
}
