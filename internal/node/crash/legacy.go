package crash

import "encoding/json"

// readUnversionedStreak returns the one streak that release 0.6 stored for all versions, as that of version. The streak
// is empty if stored has none.
func readUnversionedStreak(stored []byte, version string) map[string]streak {
	var s streak
	if json.Unmarshal(stored, &s) != nil {
		s = streak{}
	}
	return map[string]streak{version: s}
}
