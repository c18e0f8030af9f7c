package specfile

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/internal/mask"
	"github.com/drm-cluster/drm/resources"
)

// Difference tells what another spec changes, a line for each member that goes and that comes. How the specs are
// written makes none, and secrets are not shown.
func Difference(was, is []byte) (lines []string) {
	before, after := members(was), members(is)
	all := maps.Clone(before)
	maps.Copy(all, after)
	for _, path := range slices.Sorted(maps.Keys(all)) {
		old, had := before[path]
		now, has := after[path]
		if had && has && old == now {
			continue
		}
		old, now = shown(path, old), shown(path, now)
		if had && has && old == now {
			lines = append(lines, fmt.Sprintf("~ %s: %s (what has changed is not shown)", path, now))
			continue
		}
		if had {
			lines = append(lines, fmt.Sprintf("- %s: %s", path, old))
		}
		if has {
			lines = append(lines, fmt.Sprintf("+ %s: %s", path, now))
		}
	}
	return lines
}

// members returns the values of a spec that have no parts, as JSON, by where they stand.
func members(spec []byte) map[string]string {
	all := map[string]string{}
	var add func(path string, v any)
	add = func(path string, v any) {
		switch parts := v.(type) {
		case map[string]any:
			for name, part := range parts {
				add(strings.TrimPrefix(path+"."+name, "."), part)
			}
			if len(parts) > 0 {
				return
			}
		case []any:
			for i, part := range parts {
				add(fmt.Sprintf("%s[%d]", path, i), part)
			}
			if len(parts) > 0 {
				return
			}
		}
		text, err := resources.Canonical(v)
		if err != nil {
			text = []byte(err.Error())
		}
		all[path] = string(text)
	}
	if v, err := resources.ParseExact(spec); err == nil {
		add("", v)
	} else {
		all["spec"] = string(spec) // somebody has put what is no JSON
	}
	return all
}

var secret = regexp.MustCompile(`(?i)password|secret|token|seed|creds|cookie|authorization|api.?key|auth\..*value`)

// shown is a value as people may see it: on their screens, and in the logs of what applies for them.
func shown(path, value string) string {
	switch {
	case value == "" || value[0] != '"' || strings.HasSuffix(path, ".from_env") || strings.HasSuffix(path, ".from_file"):
		return value
	case secret.MatchString(path):
		return mask.Sign
	case strings.Contains(value, "://") && !strings.Contains(value, " "):
		return `"` + mask.URL(strings.Trim(value, `"`)) + `"`
	}
	return mask.Text(value)
}
