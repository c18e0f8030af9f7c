package text

import "strings"

// SplitList returns the items of a comma-separated list, without surrounding white space and without empty items.
func SplitList(s string) (items []string) {
	for item := range strings.SplitSeq(s, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}
