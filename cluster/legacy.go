package cluster

import (
	"errors"
	"regexp"
	"strings"
	"sync"
)

// isLegacyQuarantine reports whether s is the status with which releases up to 0.2 gave a resource up after 50 failures
// in a row. Such a resource is retried.
func (s *Status) isLegacyQuarantine() bool {
	return s.State == stateQuarantined && strings.HasPrefix(s.Error, "given up after it failed ")
}

// legacyCommandError matches the errors of drm work to which releases up to 0.7 appended the command's last line.
var legacyCommandError = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?s)^(exit code \d+|ended by signal \d+ \(.*?\)|the command keeps exiting at once .*? in each run): (.*)`)
})

// SplitLegacyError separates such a line from its error. It returns any other text as the error.
func SplitLegacyError(text string) (err, lastLine string) {
	if parts := legacyCommandError().FindStringSubmatch(text); parts != nil {
		return parts[1], parts[2]
	}
	return text, ""
}

// IsTolerated reports whether an error from Check concerns only a mistake that earlier versions of the kind accepted:
// an error in its chain has an IsTolerated method that returns true.
func IsTolerated(err error) bool {
	var o interface{ IsTolerated() bool }
	return errors.As(err, &o) && o.IsTolerated()
}

// mayHaveRun reports whether the spec at rev may have been run by an earlier version with laxer validation: it predates
// this node's first listing, or it arrived with a claim that had an earlier holder. If that holder rejected the spec,
// its status record shows this, and adoptStatus applies it.
func (l *Loop) mayHaveRun(h *hold, rev int64) bool {
	return rev <= l.firstListRev || h.specRev == 0 && h.nextRunChange() != ChangeNew
}
