//go:build linux && e2e

package isolation

import (
	"regexp"
	"strconv"
	"strings"
	"sync"
)

var (
	// sequenceNumber matches the number of a message. Each account's messages are numbered from 1.
	sequenceNumber = regexp.MustCompile(`"seq":"?(\d+)`)
	// restartError matches the errors that a restart of the provider causes.
	restartError = regexp.MustCompile(`503|closed|EOF|reset by peer|broken pipe`)
)

// judge records what the healthy accounts deliver, and reads what the node says of them.
type judge struct {
	hasRestarted, hasSlowSink bool
	logRead                   int // bytes

	mu       sync.Mutex
	received map[string]map[int]bool // by healthy account: the numbers of its messages
}

func (j *judge) watchAccount(id string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.received[id] = map[int]bool{}
}

// recordMessages records the messages in the body of an accepted request.
func (j *judge) recordMessages(id string, body []byte) {
	if !isHealthy(id) {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, match := range sequenceNumber.FindAllSubmatch(body, -1) {
		seq, _ := strconv.Atoi(string(match[1]))
		j.received[id][seq] = true
	}
}

// countMessages returns how many messages each healthy account has delivered before its first missing one. So a loss
// ends the account's progress.
func (j *judge) countMessages() map[string]int {
	j.mu.Lock()
	defer j.mu.Unlock()
	counts := map[string]int{}
	for id, received := range j.received {
		n := 0
		for received[n+1] {
			n++
		}
		counts[id] = n
	}
	return counts
}

// findFalseFailure returns the first new line in a log of warnings that blames a healthy account, or "".
func (j *judge) findFalseFailure(log string) string {
	log = log[j.logRead : strings.LastIndexByte(log, '\n')+1]
	j.logRead += len(log)
	for line := range strings.Lines(log) {
		isTrue := j.hasRestarted && restartError.MatchString(line) || j.hasSlowSink && strings.Contains(line, "the sink is slow")
		if strings.Contains(line, "resource="+healthy) && !isTrue {
			return line
		}
	}
	return ""
}
