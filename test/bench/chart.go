//go:build linux

package main

import (
	"bytes"
	"fmt"
	"html"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/benchmark"
	"github.com/drm-cluster/drm/internal/testing/recorder"
)

// chart is a line chart over time.
type chart struct {
	title, subtitle string
	x, y            axis
	series          []series
	markers         []marker
}

// axis is the label and the range of a chart's axis.
type axis struct {
	label    string
	from, to float64
}

// series is one line of a chart. Its points are sorted by x.
type series struct {
	name   string
	points [][2]float64
	steps  bool // the value stays until the next point
}

// marker is a labelled vertical line that shows when something happened.
type marker struct {
	x    float64
	text string
}

// The size of a chart, its margins and its plot area.
const (
	width, height             = 880.0, 440.0
	left, right, top, bottom  = 78.0, 24.0, 76.0, 56.0
	plotWidth, plotHeight     = width - left - right, height - top - bottom
	ticksAcross, ticksUpwards = 8, 5
)

// colours is a colour-blind-safe palette that works on white and on black (after Okabe and Ito, "Color Universal
// Design", 2008).
var colours = []string{"#0072b2", "#d55e00", "#009e73", "#cc79a7"}

// writeChart writes the chart to name.svg. It does nothing without -plot, or if name is empty.
func (b *bench) writeChart(name string, picture func() chart) error {
	if b.plot == "" || name == "" {
		return nil
	}
	if err := os.MkdirAll(b.plot, 0o755); err != nil {
		return fmt.Errorf("write chart: %w", err)
	}
	if err := os.WriteFile(filepath.Join(b.plot, name+".svg"), picture().svg(), 0o644); err != nil {
		return fmt.Errorf("write chart: %w", err)
	}
	return nil
}

// svg renders the chart. The colours follow the reader's light or dark theme.
func (c chart) svg() []byte {
	out := new(bytes.Buffer)
	fmt.Fprintf(out, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %g %g" role="img" aria-label="%s">
<style>
svg { font: 13px system-ui, sans-serif; background: #ffffff; color: #24292f }
text { fill: currentColor } .title { font-size: 17px; font-weight: 600 } .faint { opacity: 0.7 }
.grid { stroke: currentColor; stroke-opacity: 0.15 } .mark { stroke: currentColor; stroke-opacity: 0.6; stroke-dasharray: 4 3 }
.line { fill: none; stroke-width: 2; stroke-linejoin: round }
@media (prefers-color-scheme: dark) { svg { background: #0d1117; color: #e6edf3 } .line, .key { filter: brightness(1.5) } }
</style>
<rect width="100%%" height="100%%" fill="none"/>
<text class="title" x="%g" y="26">%s</text>
`, width, height, html.EscapeString(c.title), left, html.EscapeString(c.title))
	fmt.Fprintf(out, "<text class=\"faint\" x=\"%g\" y=\"46\">%s</text>\n", left, html.EscapeString(c.subtitle))
	c.writeGrid(out)
	for _, m := range c.markers {
		x := left + c.x.position(m.x)*plotWidth
		fmt.Fprintf(out, "<line class=\"mark\" x1=\"%.1f\" x2=\"%.1f\" y1=\"%g\" y2=\"%g\"/>\n", x, x, top, height-bottom)
		fmt.Fprintf(out, "<text class=\"faint\" x=\"%.1f\" y=\"%g\">%s</text>\n", x+5, top+14, html.EscapeString(m.text))
	}
	for i, s := range c.series {
		fmt.Fprintf(out, "<path class=\"line\" stroke=\"%s\" d=\"%s\"/>\n", colours[i%len(colours)], c.path(s))
	}
	c.writeLegend(out)
	out.WriteString("</svg>\n")
	return out.Bytes()
}

// writeGrid writes the grid lines, the tick labels and the axis labels.
func (c chart) writeGrid(out *bytes.Buffer) {
	for _, v := range c.x.ticks(ticksAcross) {
		x := left + c.x.position(v)*plotWidth
		fmt.Fprintf(out, "<line class=\"grid\" x1=\"%.1f\" x2=\"%.1f\" y1=\"%g\" y2=\"%g\"/>", x, x, top, height-bottom)
		fmt.Fprintf(out, "<text text-anchor=\"middle\" x=\"%.1f\" y=\"%g\">%s</text>\n", x, height-bottom+18, tickText(v))
	}
	for _, v := range c.y.ticks(ticksUpwards) {
		y := height - bottom - c.y.position(v)*plotHeight
		fmt.Fprintf(out, "<line class=\"grid\" x1=\"%g\" x2=\"%g\" y1=\"%.1f\" y2=\"%.1f\"/>", left, width-right, y, y)
		fmt.Fprintf(out, "<text text-anchor=\"end\" x=\"%g\" y=\"%.1f\">%s</text>\n", left-8, y+4, tickText(v))
	}
	fmt.Fprintf(out, "<text text-anchor=\"middle\" x=\"%g\" y=\"%g\">%s</text>\n", left+plotWidth/2, height-14, html.EscapeString(c.x.label))
	fmt.Fprintf(out, "<text text-anchor=\"middle\" transform=\"translate(18 %g) rotate(-90)\">%s</text>\n", top+plotHeight/2, html.EscapeString(c.y.label))
}

// writeLegend writes the names of the series in a right-aligned row above the plot.
func (c chart) writeLegend(out *bytes.Buffer) {
	if len(c.series) < 2 {
		return
	}
	const wide = 7.2 // approximate width of a letter
	x := width - right
	for i, v := range slices.Backward(c.series) {
		x -= wide*float64(len(v.name)) + 34
		fmt.Fprintf(out, "<line class=\"key\" x1=\"%.1f\" x2=\"%.1f\" y1=\"63\" y2=\"63\" stroke=\"%s\" stroke-width=\"3\"/>", x, x+18, colours[i%len(colours)])
		fmt.Fprintf(out, "<text x=\"%.1f\" y=\"67\">%s</text>\n", x+24, html.EscapeString(v.name))
	}
}

// path returns the SVG path data of a series.
func (c chart) path(s series) string {
	out := new(bytes.Buffer)
	for i, p := range s.points {
		x, y := left+c.x.position(p[0])*plotWidth, height-bottom-c.y.position(p[1])*plotHeight
		switch {
		case i == 0:
			fmt.Fprintf(out, "M%.1f %.1f", x, y)
		case s.steps:
			fmt.Fprintf(out, "H%.1fV%.1f", x, y)
		default:
			fmt.Fprintf(out, "L%.1f %.1f", x, y)
		}
	}
	return out.String()
}

// position maps v to the range from 0 to 1 along the axis.
func (a axis) position(v float64) float64 {
	return min(max((v-a.from)/(a.to-a.from), 0), 1)
}

// ticks returns roughly about round values along the axis.
func (a axis) ticks(about int) (values []float64) {
	rough := (a.to - a.from) / float64(about)
	step := math.Pow(10, math.Floor(math.Log10(rough)))
	for _, times := range []float64{2, 2.5, 2} { // 2, 5, 10
		if step < rough {
			step *= times
		}
	}
	for v := math.Ceil(a.from/step) * step; v <= a.to+step/1000; v += step {
		values = append(values, v)
	}
	return values
}

func tickText(v float64) string {
	if math.Abs(v) >= 10_000 {
		return fmt.Sprintf("%gk", math.Round(v/100)/10)
	}
	return fmt.Sprintf("%g", math.Round(v*1e6)/1e6+0) // +0 avoids "-0"
}

// change is an increase or decrease of a count at a point in time.
type change struct {
	at    time.Time
	delta int
}

// cumulativeSum returns the running total of changes as points. X is in seconds after zero, and the last point is at
// end.
func cumulativeSum(changes []change, zero time.Time, end float64) (points [][2]float64) {
	slices.SortStableFunc(changes, func(a, b change) int { return a.at.Compare(b.at) })
	n, last := 0, math.Inf(-1)
	for _, c := range changes {
		n += c.delta
		x := c.at.Sub(zero).Seconds()
		if x-last < end/2000 { // too close to be visible
			points[len(points)-1][1] = float64(n)
			continue
		}
		points, last = append(points, [2]float64{x, float64(n)}), x
	}
	return append(points, [2]float64{end, float64(n)})
}

// clipBefore drops the points before x, and starts the line at x with the value that it had there.
func clipBefore(x float64, points [][2]float64) [][2]float64 {
	before := 0.0
	for len(points) > 0 && points[0][0] < x {
		before, points = points[0][1], points[1:]
	}
	return slices.Insert(slices.Clone(points), 0, [2]float64{x, before})
}

// takeoverChart plots the number of open connections, as the recorder saw them.
func takeoverChart(what string, resources, died int, record recorder.Record, at time.Time) chart {
	var changes []change
	end := 0.0
	for _, c := range record.Conns {
		changes = append(changes, change{c.Opened, +1})
		if !c.Open() {
			changes = append(changes, change{c.Closed, -1})
		}
		end = max(end, c.Opened.Sub(at).Seconds())
	}
	lead := end / 10
	end *= 1.15
	points := clipBefore(-lead, cumulativeSum(changes, at, end))
	return chart{
		title:    what + ": connections open",
		subtitle: fmt.Sprintf("%d websockets on three nodes, %d on the one that dies, as the server at the other end sees them", resources, died),
		x:        axis{label: "seconds after the kill", from: -lead, to: end},
		y:        axis{label: "connections open", to: float64(resources) * 1.15},
		series:   []series{{points: points, steps: true}},
		markers:  []marker{{0, "killed"}},
	}
}

// balanceChart plots each node's share while a fourth node joins and leaves.
func balanceChart(runs []benchmark.Run, join, leave time.Time) chart {
	changes := map[string][]change{}
	end, most := 0.0, 0.0
	for _, r := range runs {
		changes[r.Node] = append(changes[r.Node], change{r.Began, +1})
		if !r.Ended.IsZero() {
			changes[r.Node] = append(changes[r.Node], change{r.Ended, -1})
			end = max(end, r.Ended.Sub(join).Seconds())
		}
	}
	end += 2
	c := chart{
		title:    "A node joins, and leaves: resources on each node",
		subtitle: "each resource that moves is stopped on the one before it starts on the other, and moves once",
		x:        axis{label: "seconds after the fourth node started", from: -1, to: end},
		markers:  []marker{{0, "n4 starts"}, {leave.Sub(join).Seconds(), "n4 shuts down gracefully"}},
	}
	for i := range nodes + 1 {
		points := cumulativeSum(changes[nodeID(i)], join, end)
		for _, p := range points {
			most = max(most, p[1])
		}
		c.series = append(c.series, series{name: nodeID(i), points: clipBefore(-1, points), steps: true})
	}
	c.y = axis{label: "resources held", to: most * 1.15}
	return c
}

// stallChart plots the latency of a put against the time at which it is sent, while leases are revoked.
func stallChart(keys int, many, one revocation) chart {
	const lead, most = 0.25, 1.15
	c := chart{
		title:    fmt.Sprintf("%d claims vanish: put latency of another client", keys),
		subtitle: "etcd revokes a lease in one step that stops all else; drm puts at most 1,000 claims on each",
		x:        axis{label: "seconds after the leases are revoked, when the put is sent", from: -lead, to: lead},
		y:        axis{label: "milliseconds until it is answered"},
		markers:  []marker{{0, "revoked"}},
	}
	for _, s := range []struct {
		name string
		revocation
	}{{"1,000 on a lease (drm)", many}, {"all on one lease", one}} {
		line := series{name: s.name}
		for _, p := range s.puts {
			x := p.at.Sub(s.began).Seconds()
			if x < -lead {
				continue
			}
			// A put that is sent later during the same stall would wait correspondingly less.
			line.points = append(line.points, [2]float64{x, 0}, [2]float64{x, p.took.Seconds() * 1000}, [2]float64{x + p.took.Seconds(), 0})
			c.x.to = max(c.x.to, x+p.took.Seconds())
			c.y.to = max(c.y.to, p.took.Seconds()*1000*most)
		}
		c.series = append(c.series, line)
	}
	return c
}
