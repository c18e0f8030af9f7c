package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/departed"
)

const (
	stateDown = "down"
	stateLeft = "left"
	// downFor is for how long a node that died is shown, if it is known when that was.
	downFor = time.Hour
)

// fate says what became of what a node held in the end.
type fate struct {
	Since   time.Time      `json:"since,omitzero"` // when others began to take over; zero: nobody has, or it isn't known
	Held    int            `json:"held"`
	With    map[string]int `json:"with,omitempty"`    // how many of them each node has now
	Nowhere int            `json:"nowhere,omitempty"` // that nobody has
	Removed int            `json:"removed,omitempty"` // that are no more
}

func (f *fate) String() string {
	var parts []string
	for _, node := range slices.Sorted(maps.Keys(f.With)) {
		parts = append(parts, fmt.Sprintf("%d on %s", f.With[node], node))
	}
	if f.Nowhere > 0 {
		parts = append(parts, fmt.Sprintf("%d on no node", f.Nowhere))
	}
	if f.Removed > 0 {
		parts = append(parts, fmt.Sprintf("%d removed", f.Removed))
	}
	text := "it held nothing"
	if len(f.With) == 0 && f.Removed == 0 && f.Nowhere > 0 {
		parts = []string{"nobody has them"}
	}
	if parts != nil {
		text = "it held " + howMany(f.Held, "resource") + ": " + strings.Join(parts, ", ")
	}
	if !f.Since.IsZero() {
		text = ago(f.Since) + "; " + text
	}
	return text
}

// down returns the nodes that died lately. Where no node is left, those that left in order are among them: somebody
// will want to know why nothing runs.
func (o *operator) down(ctx context.Context, s *cluster.Snapshot) ([]nodeRow, error) {
	gone, err := departed.Find(ctx, o.store, s)
	if err != nil {
		return nil, fmt.Errorf("look for nodes that are down: %w", err)
	}
	empty := len(present(s)) == 0
	var rows []nodeRow
	for _, n := range gone {
		state := stateDown
		if n.Leaving {
			state = stateLeft
		}
		if n.Leaving && !empty || !n.Since.IsZero() && time.Since(n.Since) > downFor {
			continue
		}
		f := &fate{Since: n.Since, Held: len(n.Held), With: map[string]int{}}
		for _, key := range n.Held {
			switch info, known := s.Resource(key); {
			case !known:
				f.Removed++
			case info.Pending != nil || info.Holder == "":
				f.Nowhere++
			default:
				f.With[info.Holder]++
			}
		}
		rows = append(rows, nodeRow{NodeInfo: cluster.NodeInfo{ID: n.ID, State: state, Node: n.Node}, Down: f})
	}
	return rows, nil
}
