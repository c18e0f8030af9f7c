// Package term formats text for people: tables, a footer that stays below scrolling lines, and counts. Nothing that it
// prints does anything to a terminal.
package term

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/text"
)

// MaxCell is how many characters of a cell a table shows where others stand behind it: each row is as wide as the
// widest. No name that is one has so many.
const MaxCell = 600

// minLastColumnWidth is how much of the last column is left before others are cut too.
const minLastColumnWidth = 12

// Grid has the widths of columns, so that rows which come later stand below the first ones.
type Grid struct {
	widths []int
	Prose  bool // the last cells are sentences, which are wrapped instead of cut
}

// Lay lays out rows that are as long as each other. With room, lines have no more characters, and … stands where
// something was cut.
func (g *Grid) Lay(rows [][]string, maxWidth int) []byte {
	rows = sanitizeRows(rows)
	for _, row := range rows {
		for i, cell := range row {
			if i == len(g.widths) {
				g.widths = append(g.widths, 0)
			}
			g.widths[i] = max(g.widths[i], utf8.RuneCountInString(cell))
		}
	}
	widths := g.fitWidths(maxWidth)
	var buf bytes.Buffer
	for _, row := range rows {
		line, indent := "", 0
		for i, cell := range row[:len(row)-1] {
			cell = Cut(cell, widths[i])
			line += cell + strings.Repeat(" ", widths[i]-utf8.RuneCountInString(cell)+gutter)
			indent += widths[i] + gutter
		}
		last := row[len(row)-1]
		if g.Prose {
			last = wrapWords(last, widths[len(row)-1], "\n"+strings.Repeat(" ", indent))
		} else {
			last = Cut(last, widths[len(row)-1])
		}
		buf.WriteString(strings.TrimRight(line+last, " ") + "\n")
	}
	return buf.Bytes()
}

// sanitizeRows returns a copy of rows without what would do things to a terminal: cells come from etcd.
func sanitizeRows(rows [][]string) [][]string {
	safe := make([][]string, len(rows))
	for r, row := range rows {
		for i, cell := range row {
			if cell = cmp.Or(Plain(cell), "-"); i < len(row)-1 {
				cell = Cut(cell, MaxCell)
			}
			safe[r] = append(safe[r], cell)
		}
	}
	return safe
}

// gutter is how far columns are apart.
const gutter = 2

// wrapWords puts a break in place of the last space before a line would get too long.
func wrapWords(text string, width int, separator string) string {
	var out strings.Builder
	length := 0
	for i, word := range strings.Split(text, " ") {
		n := utf8.RuneCountInString(word)
		switch {
		case i == 0:
		case length+1+n > width:
			out.WriteString(separator)
			length = 0
		default:
			out.WriteByte(' ')
			length++
		}
		out.WriteString(word)
		length += n
	}
	return out.String()
}

// fitWidths returns the widths with which a line has room: first the last column gives, then whichever is widest.
func (g *Grid) fitWidths(maxWidth int) []int {
	widths := slices.Clone(g.widths)
	if maxWidth == 0 || len(widths) == 0 {
		return widths
	}
	excess := gutter*(len(widths)-1) - maxWidth
	for _, w := range widths {
		excess += w
	}
	for last := len(widths) - 1; excess > 0; excess-- {
		widest := slices.Index(widths, slices.Max(widths))
		if widths[last] > minLastColumnWidth {
			widest = last
		}
		if widths[widest] == 1 {
			break
		}
		widths[widest]--
	}
	return widths
}

// Cut makes text one line of so many characters at the most.
func Cut(s string, limit int) string {
	line := []rune(Plain(s))
	if len(line) > limit {
		return string(line[:limit-1]) + "…"
	}
	return string(line)
}

// Plain makes text one line without control characters.
func Plain(s string) string {
	return text.Visible(strings.TrimSpace(strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, s)))
}

// Count returns n and thing, in the singular or plural.
func Count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
