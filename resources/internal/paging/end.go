package paging

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/drm-cluster/drm/resources/internal/lazy"
)

// The members with which APIs report an error in a response with the status 200, spelled as by normalizeName. The text
// of a message may differ among good pages, so only its presence counts, unless it matches failureStatus.
var (
	statusMembers = strings.Fields(`code errcode errno error errorcode errors ok resultcode ret retcode status statuscode
		success`)
	messageMembers = strings.Fields("detail errmsg errormessage errormsg message msg")
)

// failureStatus matches a status or a message with which no server ends a list.
var failureStatus = regexp.MustCompile(`(?i)^"?(401|403|429|5\d\d)"?$|` +
	`rate.?limit|quota|too.?many|throttl|slow.?down|busy|time.?out|unavailable|internal|unauthori|forbidden|try.?again`)

// itemTotalMembers are the members that may count the items of all pages.
var itemTotalMembers = strings.Fields("count total totalcount totalelements totalitems totalresults")

// envelope is what a page says beside its items. It shares no memory with the page.
type envelope struct {
	statuses      map[string]string // the result of describeStatus, by path
	promise       string            // the path of a flag or a page count that announces another page, or ""
	hasNext       bool              // a member or the Link header announces another page
	itemTotal     int               // the number of items in the whole list, or 0
	hasPagination bool              // a member says whether there is another page
}

// readEnvelope returns the envelope of the page with the given number.
func readEnvelope(p Page, number int) envelope {
	e := envelope{statuses: map[string]string{}, hasNext: HasNextLink(p.Response) || FindNextMember(p.Data, number) != ""}
	visitEnvelope(p.Data, "data", maxEnvelopeDepth, func(path, name string, value any) {
		name = normalizeName(name)
		_, isBool := value.(bool)
		total, isInt := value.(int)
		switch {
		case slices.Contains(moreMembers, name) && value == true, slices.Contains(totalMembers, name) && total > number:
			e.hasPagination, e.promise = true, cmp.Or(e.promise, path)
		case slices.Contains(moreMembers, name) && isBool, slices.Contains(totalMembers, name) && isInt, slices.Contains(nextMembers, name):
			e.hasPagination = true
		case slices.Contains(itemTotalMembers, name):
			e.itemTotal = max(e.itemTotal, total)
		case isEmpty(value):
		case slices.Contains(messageMembers, name):
			e.statuses[path] = cmp.Or(quoteFailure(value), "set")
		case slices.Contains(statusMembers, name):
			e.statuses[path] = describeStatus(value)
		}
	})
	return e
}

// describeStatus returns the start of a scalar, or "set" for a list or an object, which may have a time or a request id.
func describeStatus(value any) string {
	switch v := lazy.Open(value).(type) {
	case []any, map[string]any:
		return "set"
	case string:
		return fmt.Sprintf("%.40q", v)
	default:
		return fmt.Sprintf("%.40s", fmt.Sprint(v))
	}
}

// quoteFailure returns the words of a message that match failureStatus, in quotes, or "".
func quoteFailure(message any) string {
	text, _ := lazy.Open(message).(string)
	if found := failureStatus.FindString(text); found != "" {
		return strconv.Quote(found)
	}
	return ""
}

// isEmpty reports whether a JSON value is null, "", [] or {}.
func isEmpty(value any) bool {
	switch v := lazy.Open(value).(type) {
	case []any:
		return len(v) == 0
	case map[string]any:
		return len(v) == 0
	default:
		return v == nil || v == ""
	}
}

// CheckEmptyPage returns an error if the current page p, which has no items, seems to be an error with the status 200
// instead of the end of the list. hasList says whether the expression items, given as text, has returned a list.
//
// Many servers end a list with a status of their own. So an unknown one is suspect only if the list is missing too,
// and 404 never is. A link or a token alone doesn't promise more items: many servers give one with every full page, and
// Go encodes the empty list after it as null.
func (pg *Pager) CheckEmptyPage(p Page, hasList bool, items string) error {
	before := pg.prevEnvelope
	wasAnnounced := before.hasNext || !before.hasPagination && (pg.plan.hasNext || pg.plan.pageType != ByPage || before.itemTotal > pg.itemsRead)
	if pg.Number == 1 || p.Response.Status == http.StatusNoContent || !wasAnnounced {
		return nil
	}
	now := readEnvelope(p, pg.Number)
	changed := slices.DeleteFunc(slices.Sorted(maps.Keys(now.statuses)), func(path string) bool { return now.statuses[path] == before.statuses[path] })
	isTested := slices.ContainsFunc(changed, func(path string) bool { return strings.Contains(strings.ReplaceAll(items, "?.", "."), path) })
	isNotFound := slices.ContainsFunc(changed, func(path string) bool { return strings.Trim(now.statuses[path], `"`) == "404" })
	failed := slices.IndexFunc(changed, func(path string) bool {
		return failureStatus.MatchString(now.statuses[path]) && (!hasList || !isTested) || !hasList && !isNotFound
	})
	switch {
	case failed >= 0:
		return fmt.Errorf("the page has no items and seems to report an error: %.100s is %s, unlike on the page before; "+
			"if the list normally ends like that, let items test %.100[1]s and return []", changed[failed], now.statuses[changed[failed]])
	case !hasList && before.promise != "" && !isNotFound && !now.hasPagination && !now.hasNext:
		return fmt.Errorf("the page has no list, although %.100s of the page before announced more; "+
			"if the list normally ends like that, let items return [] for it, as ?? [] does", before.promise)
	}
	return nil
}
