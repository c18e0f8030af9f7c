package history

import (
	"cmp"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
)

// listing is a listing after the first, while it comes. Listings come now and then, and when the watch has missed
// something. What a complete one lacks is gone.
type listing struct {
	n      uint8 // its number, as resources remember it
	rev    int64
	ahead  []cluster.Record // records in it that were new
	others map[string]bool  // paths in it that are not of resources; nil: none is under way
}

// list takes in a page of a later listing.
func (p *past) list(n news) {
	l := &p.control
	if n.aside != "" {
		l = &p.statuses
	}
	if l.others == nil || l.rev != n.Rev {
		*l = listing{n: l.n + 1, rev: n.Rev, others: map[string]bool{}}
	}
	for _, r := range n.Records {
		if !p.mark(l, r.Path) {
			l.others[r.Path] = true
		}
		if n.aside != "" || r.Rev > p.rev {
			l.ahead = append(l.ahead, r)
		}
	}
	if !n.Complete {
		return
	}
	switch {
	case n.aside != "":
		p.foldAll(l.ahead)
		p.foldAll(p.missingStatuses(l))
	case n.Rev > p.rev: // else the watch has told all of it
		// Nodes go first: why resources moved follows from them.
		p.relisting = true
		gone := p.missingResources(l)
		p.foldAll(p.missingNodes(l))
		slices.SortStableFunc(l.ahead, func(a, b cluster.Record) int {
			return cmp.Or(cmp.Compare(later(a), later(b)), cmp.Compare(a.Rev, b.Rev))
		})
		p.foldAll(l.ahead)
		p.foldAll(gone)
		p.rev, p.relisting = n.Rev, false
	}
	l.ahead, l.others = nil, nil
}

func later(r cluster.Record) int {
	if strings.HasPrefix(r.Path, "nodes/") {
		return 0
	}
	return 1
}

func (p *past) foldAll(records []cluster.Record) {
	for _, r := range records {
		p.fold(r)
	}
}

// mark notes that a listing has a claim or a spec. It returns false for other paths.
func (p *past) mark(l *listing, path string) bool {
	family, rest, _ := strings.Cut(path, "/")
	if family != "claims" && family != "resources" {
		return false
	}
	if r, known := p.resources[rest]; known {
		if family == "claims" {
			r.claimIn = l.n
		} else {
			r.specIn = l.n
		}
		p.resources[rest] = r
	}
	return true
}

// The following functions return deletions for what a complete listing lacks.

func (p *past) missingNodes(l *listing) (gone []cluster.Record) {
	for id := range p.nodes {
		gone = l.missing(gone, cluster.NodePath(id))
	}
	for id := range p.cordoned {
		gone = l.missing(gone, cluster.CordonPath(id))
	}
	return gone
}

func (p *past) missingStatuses(l *listing) (gone []cluster.Record) {
	for path, t := range p.troubled {
		if t.rev <= l.rev {
			gone = l.missing(gone, cluster.StatusRoot+path)
		}
	}
	return gone
}

func (l *listing) missing(gone []cluster.Record, path string) []cluster.Record {
	if l.others[path] {
		return gone
	}
	return append(gone, cluster.Record{Path: path, Rev: l.rev, Deleted: true})
}

func (p *past) missingResources(l *listing) (gone []cluster.Record) {
	for path, r := range p.resources {
		if r.exists && r.specIn != l.n {
			gone = append(gone, cluster.Record{Path: "resources/" + path, Rev: l.rev, Deleted: true})
		}
	}
	for path, r := range p.resources {
		if r.holder != (name{}) && r.claimIn != l.n {
			gone = append(gone, cluster.Record{Path: "claims/" + path, Rev: l.rev, Deleted: true})
		}
	}
	return gone
}
