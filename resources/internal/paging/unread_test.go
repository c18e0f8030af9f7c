package paging

import (
	"testing"

	"github.com/drm-cluster/drm/resources/internal/expr"
)

func TestFindNextMember(t *testing.T) {
	for body, want := range map[string]string{
		`{"next": "https://a.example/?page=2", "results": []}`:                "data.next",
		`{"nextPageToken": "b"}`:                                              "data.nextPageToken",
		`{"@odata.nextLink": "/b"}`:                                           "data['@odata.nextLink']",
		`{"_links": {"next": {"href": "/b"}}}`:                                "data._links.next",
		`{"data": {"shop": {"orders": {"pageInfo": {"hasNextPage": true}}}}}`: "data.data.shop.orders.pageInfo.hasNextPage",
		`{"meta": {"total_pages": 2}}`:                                        "data.meta.total_pages",
		`{"meta": {"total_pages": 1, "next_page": 0, "next_cursor": ""}}`:     "",
		`{"next": null, "links": {"next": {"href": null}}}`:                   "",
		`{"has_more": false, "next_cursor": "b"}`:                             "",
		`{"data": [{"next": "b"}]}`:                                           "",
	} {
		if got := FindNextMember(expr.ParseData([]byte(body)), 1); got != want {
			t.Errorf("%s: got %q; want %q", body, got, want)
		}
	}
}
