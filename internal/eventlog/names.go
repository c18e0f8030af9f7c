package eventlog

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/cloudevent"
)

// ParsePosition parses the result of Position.String.
func ParsePosition(s string) (events.Position, error) {
	digits, name, _ := strings.Cut(s, "/")
	rev, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || rev < 0 {
		return events.Position{}, fmt.Errorf("read position %q: write it as a position that drm printed, such as 1041 or 1041/orders/evt_1", s)
	}
	return events.Position{Rev: rev, Name: name}, nil
}

// idOfKey returns the ID of the event whose key has name after the topic. The key was created at revision created, and
// last written at rev.
func idOfKey(name string, created, rev int64) string {
	id := name
	if !cloudevent.ValidID(id) {
		id = cloudevent.DerivedID(name, created)
	}
	if created == rev {
		return id
	}
	if again := id + "-r" + strconv.FormatInt(rev, 10); len(again) <= cloudevent.MaxIDLen {
		return again
	}
	return cloudevent.DerivedID(name, rev)
}

// ParseRef parses the result of Event.Ref.
func ParseRef(ref string) (topic, id string, at events.Position, err error) {
	parts := strings.Split(ref, "~")
	if len(parts) != 3 || !cloudevent.ValidTopic(parts[1]) || !cloudevent.ValidID(parts[2]) {
		return "", "", events.Position{}, fmt.Errorf("read reference %q: write it as drm printed it, such as 0000000000000411~orders~evt_1", ref)
	}
	rev, err := strconv.ParseInt(parts[0], 16, 64)
	if err != nil || len(parts[0]) != 16 {
		return "", "", events.Position{}, fmt.Errorf("read reference %q: it does not begin with a revision in 16 hexadecimal digits", ref)
	}
	return parts[1], parts[2], events.Position{Rev: rev, Name: parts[1] + "/" + parts[2]}, nil
}

// Match reports whether s matches glob, in which * matches any text.
func Match(glob, s string) bool {
	parts := strings.Split(glob, "*")
	s, ok := strings.CutPrefix(s, parts[0])
	if !ok || len(parts) == 1 {
		return ok && s == ""
	}
	last := len(parts) - 1
	for _, part := range parts[1:last] {
		if _, s, ok = strings.Cut(s, part); !ok {
			return false
		}
	}
	return strings.HasSuffix(s, parts[last])
}
