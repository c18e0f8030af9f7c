// Package nearest suggests the intended name for a misspelt spec field, flag or variable, for drm's own use.
package nearest

import "strings"

// Name returns the known name with the smallest edit distance to word, ignoring case; the first one wins a tie. It
// returns "" if every name needs more than len(word)/3+1 edits, or as many edits as word has letters.
func Name(word string, known []string) string {
	suggestion, least := "", min(len(word)/3+2, len(word))
	for _, name := range known {
		if abs(len(word)-len(name)) >= least { // the distance is at least the difference in length
			continue
		}
		if d := editDistance(strings.ToLower(word), strings.ToLower(name)); d < least {
			suggestion, least = name, d
		}
	}
	return suggestion
}

// editDistance returns the Damerau-Levenshtein distance between a and b, in its optimal string alignment variant: the
// number of insertions, deletions, substitutions and swaps of adjacent letters, the most common typo. It compares
// bytes, because the names are ASCII.
func editDistance(a, b string) int {
	before, last, row := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range last {
		last[j] = j
	}
	for i := range len(a) {
		row[0] = i + 1
		for j := range len(b) {
			replace := last[j]
			if a[i] != b[j] {
				replace++
			}
			row[j+1] = min(replace, last[j+1]+1, row[j]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				row[j+1] = min(row[j+1], before[j-1]+1)
			}
		}
		before, last, row = last, row, before
	}
	return last[len(b)]
}

func abs(n int) int { return max(n, -n) }
