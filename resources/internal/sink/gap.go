package sink

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/times"
)

// gapHeader marks an HTTP request or a NATS message that has a gap as its only content. Its value is "true".
const gapHeader = "drm-gap"

// gap marks the place of missing messages in a Buffer's queue.
type gap struct {
	Gap // Reason lists those of the gaps passed to Note, and may be empty

	dropped  int    // messages dropped because the buffer was full
	seqCount uint64 // sequence numbers consumed: one per dropped message and per call of Note
}

// maxReasons is the length, in bytes, beyond which a merged gap lists no further reasons.
const maxReasons = 500

// merge extends g to cover next, the gap that directly follows it. An unknown start stays unknown, because the zero
// time is the earliest.
func (g *gap) merge(next *gap) {
	g.From, g.To = times.Earlier(g.From, next.From), times.Later(g.To, next.To)
	switch {
	case g.Reason == "":
		g.Reason = next.Reason
	case len(g.Reason) < maxReasons && !strings.Contains(g.Reason, next.Reason):
		g.Reason += "; " + next.Reason
	}
	g.dropped += next.dropped
	g.seqCount += next.seqCount
}

// toReport returns the gap as the receiver sees it: in UTC, with the number of dropped messages in the reason.
func (g *gap) toReport() Gap {
	t := g.Gap
	if g.dropped > 0 {
		t.Reason = fmt.Sprintf("the sink is too slow: %d dropped (buffer.on_full)", g.dropped)
		if g.Reason != "" {
			t.Reason = g.Reason + "; " + t.Reason
		}
	}
	t.From, t.To = t.From.UTC(), t.To.UTC()
	return t
}

// fillGapMessage turns m into the message that notifies a receiver of the gap g.
func (s Sink) fillGapMessage(m *Message, g Gap, seq uint64) {
	g.Reason = s.tokens.Secrets.Hide(g.Reason)
	m.ID = fmt.Sprintf("gap-%d-%d", m.Epoch, seq)
	kind, _ := splitSource(*m)
	m.Type = "drm." + kind + ".gap"
	m.Time = g.To
	m.Seq = seq
	m.Data, _ = scan.EncodeJSON(g) // cannot fail for two times and a string
}

// isGap reports whether m notifies a receiver of a gap.
func isGap(m Message) bool {
	return strings.HasSuffix(m.Type, ".gap") && strings.HasPrefix(m.Type, "drm.")
}

// parseGap returns the gap of a message for which isGap is true.
func parseGap(m Message) (g Gap) {
	_ = json.Unmarshal(m.Data, &g) // written by fillGapMessage
	return g
}

// encodeRaw returns the body of m in the format raw. That format has no envelope, so a gap names its type and source
// itself, and can't be taken for data.
func encodeRaw(m Message) []byte {
	if !isGap(m) {
		return m.Data
	}
	data, _ := scan.EncodeJSON(struct { // cannot fail for times and strings
		Type   string `json:"type"`
		Source string `json:"source"`
		Gap
	}{m.Type, m.Source, parseGap(m)})
	return data
}
