package paging

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/resources/internal/lazy"
	"github.com/drm-cluster/drm/resources/internal/polling"
)

// The members with which APIs announce another page, spelled as by normalizeName.
var (
	nextMembers = strings.Fields(`next nextcursor nextlink nextmarker nextoffset nextpage nextpagetoken nextpageuri nextpageurl
		nextrecordsurl nexttoken nexturl @odata.nextlink continuationtoken`)
	moreMembers  = strings.Fields("hasmore hasnext hasnextpage istruncated more")
	totalMembers = strings.Fields("lastpage pagecount totalpages")
)

// Such a member is at most maxEnvelopeDepth objects deep, as in data.shop.orders.pageInfo.hasNextPage. An object with
// more than maxEnvelopeSize members is taken for the list itself.
const maxEnvelopeDepth, maxEnvelopeSize = 5, 30

// CheckLastPage returns an error if p, the page with the given number, names another although the spec ends the list
// with it. Some servers always do, so an empty page after others is the end. A spec whose pagination.next is just false
// wants only the first page.
func (s *Spec[E]) CheckLastPage(p Page, number int) error {
	const onlyFirst = `(or {"type": "link", "next": "false"} for the first page only)`
	if number > 1 && p.Items == 0 || s.Next.String() == "false" {
		return nil
	}
	if HasNextLink(p.Response) {
		return fmt.Errorf(`the Link header of page %d names a next page; set pagination to {"type": "link"} %s`, number, onlyFirst)
	}
	if member := FindNextMember(p.Data, number); member != "" {
		return fmt.Errorf("%.100s of page %d announces a next page; set pagination to follow it %s", member, number, onlyFirst)
	}
	return nil
}

// HasNextLink reports whether the Link header of a response names a next page.
func HasNextLink(resp *polling.Response) bool { return findNextLink(resp.Header.Values("Link")) != "" }

// FindNextMember returns the path of a member by which the page with the given number seems to announce another, such
// as data.links.next, or "". A member such as "has_more": false overrides the others.
func FindNextMember(data any, number int) (path string) {
	isLast := false
	visitEnvelope(data, "data", maxEnvelopeDepth, func(at, name string, value any) {
		total, _ := value.(int)
		switch name = normalizeName(name); {
		case slices.Contains(moreMembers, name) && value == false:
			isLast = true
		case slices.Contains(moreMembers, name) && value == true, slices.Contains(totalMembers, name) && total > number,
			slices.Contains(nextMembers, name) && namesPage(value):
			path = cmp.Or(path, at)
		}
	})
	if isLast {
		return ""
	}
	return path
}

// normalizeName returns the name of a member in lower case and without "_" and "-".
func normalizeName(name string) string {
	return strings.ToLower(strings.ReplaceAll(strings.ReplaceAll(name, "_", ""), "-", ""))
}

// visitEnvelope calls visit for the members of the objects around a list, in the order of their names.
func visitEnvelope(data any, path string, depth int, visit func(path, name string, value any)) {
	members, _ := lazy.Open(data).(map[string]any)
	if depth == 0 || len(members) > maxEnvelopeSize {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		at := path + "." + name
		if strings.ContainsAny(name, "@.- ") {
			at = path + "['" + name + "']"
		}
		visit(at, name, members[name])
		visitEnvelope(members[name], at, depth-1, visit)
	}
}

// namesPage reports whether a value can be a link, a token or a page number, also as {"href": "…"}.
func namesPage(value any) bool {
	switch v := lazy.Open(value).(type) {
	case string:
		return v != "" && v != "0"
	case int:
		return v > 0
	case map[string]any:
		return slices.ContainsFunc(slices.Collect(maps.Values(v)), namesPage)
	}
	return value == true
}
