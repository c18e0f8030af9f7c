// Package terminal formats terminal output: tables, a footer that stays below scrolling lines, and counts. It escapes
// control characters in all text that it is given.
package terminal

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/base/text"
)

// MaxCell limits the width of all table columns but the last, because one long cell widens every row. Valid names are
// shorter.
const MaxCell = 600

// minLastColumnWidth is the width to which the last column shrinks before other columns are truncated.
const minLastColumnWidth = 12

// Grid formats tables. It remembers the column widths, so that rows that are printed later line up with earlier ones.
type Grid struct {
	widths []int
	Prose  bool // wrap the last column instead of truncating it
}

// Format formats rows, which must all have the same number of cells. If maxWidth is not 0, it fits the lines to that
// width, and marks truncated cells with an ellipsis.
func (g *Grid) Format(rows [][]string, maxWidth int) []byte {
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
			cell = Truncate(cell, widths[i])
			line += cell + strings.Repeat(" ", widths[i]-utf8.RuneCountInString(cell)+gutter)
			indent += widths[i] + gutter
		}
		last := row[len(row)-1]
		if g.Prose {
			last = wrapWords(last, widths[len(row)-1], "\n"+strings.Repeat(" ", indent))
		} else {
			last = Truncate(last, widths[len(row)-1])
		}
		buf.WriteString(strings.TrimRight(line+last, " ") + "\n")
	}
	return buf.Bytes()
}

// sanitizeRows returns a copy of rows without control characters, since cells may come from etcd. Empty cells become
// "-", and all but the last are limited to MaxCell.
func sanitizeRows(rows [][]string) [][]string {
	safe := make([][]string, len(rows))
	for r, row := range rows {
		for i, cell := range row {
			if cell = cmp.Or(Sanitize(cell), "-"); i < len(row)-1 {
				cell = Truncate(cell, MaxCell)
			}
			safe[r] = append(safe[r], cell)
		}
	}
	return safe
}

// gutter is the number of spaces between columns.
const gutter = 2

// wrapWords wraps text at width characters by replacing spaces with separator. It does not split words.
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

// fitWidths returns column widths for lines of at most maxWidth characters. It shrinks the last column first, and then
// the widest. A maxWidth of 0 means no limit.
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

// Truncate returns s as a single line of at most limit characters, ending in an ellipsis if it was truncated.
func Truncate(s string, limit int) string {
	line := []rune(Sanitize(s))
	if len(line) > limit {
		return string(line[:limit-1]) + "…"
	}
	return string(line)
}

// Sanitize returns s as a single trimmed line, with control characters replaced by spaces and bidirectional characters
// escaped.
func Sanitize(s string) string {
	return text.EscapeControls(strings.TrimSpace(strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, s)))
}

// Count returns n followed by noun, with a plural s unless n is 1.
func Count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
