package control

import (
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
)

// exampleResources returns reports of resources in different situations, by name.
func exampleResources() map[string]*Resource {
	held := func(name, holder, state string) cluster.ResourceInfo {
		_, key := splitPath(specRoot + name)
		return cluster.ResourceInfo{Key: key, SpecRev: 1, Holder: holder, Epoch: 2, State: state}
	}
	unheld := func(name, reason, detail string) cluster.ResourceInfo {
		info := held(name, "", statePending)
		info.Pending = &cluster.PendingInfo{Reason: reason, Detail: detail}
		return info
	}
	records := newRecords()
	for path, value := range map[string]string{
		"status/http_poll/shipments": `{"node":"ams-1","state":"backing_off","last_error":"answered 503"}`,
		"status/webhook/shop":        `{"node":"ams-1","state":"disabled","last_error":"answered 410 Gone"}`,
		"status/job/once":            `{"node":"gone","state":"done","spec_revision":1}`,
		ReportRoot + "imap/inbox":    `{"epoch":2,"state":"Syncing"}`,
	} {
		records.add(cluster.Record{Path: path, Value: []byte(value)})
	}
	all := map[string]*Resource{}
	for name, info := range map[string]cluster.ResourceInfo{
		"well":     held("websocket/Trades", "Fra-1", "connected"),
		"ill":      held("http_poll/shipments", "ams-1", StateHeld),
		"over":     held("webhook/shop", "ams-1", StateHeld),
		"done":     held("job/once", "par-1", StateHeld),
		"reported": held("imap/inbox", "par-1", StateHeld),
		"nowhere":  unheld("websocket/us", cluster.UnheldRequires, "no node has zone=us"),
		"waiting":  unheld("redis/new", cluster.UnheldWaiting, "about to be claimed"),
		"paused":   unheld("redis/old", cluster.UnheldPaused, "its spec has paused set to true"),
	} {
		all[name] = new(New(Config{}).Report(info, records))
	}
	return all
}

func TestSearch(t *testing.T) {
	nodes := []cluster.NodeInfo{{ID: "Fra-1", Node: cluster.Node{Zone: "fra"}}, {ID: "ams-1", Node: cluster.Node{Zone: "ams"}}}
	for query, want := range map[string]string{
		"":                      "done ill nowhere over paused reported waiting well",
		"trades":                "well",
		"answered":              "ill over",
		"answered gone":         "over",
		"fra-1":                 "well",
		"node:ams-1":            "ill over",
		"node:nobody":           "nowhere paused waiting",
		"zone:ams kind:webhook": "over",
		"kind:websocket":        "nowhere well",
		"id:sh":                 "ill over",
		"zone=us":               "nowhere",
		"state:pending":         "nowhere waiting",
		"state:paused":          "paused",
		"STATE:Running":         "reported well",
		"state:troubled":        "ill nowhere over",
		"phase:done,paused":     "done paused",
		"state:held":            "reported well",
		"state:trouble":         "ill over",
		"state:over":            "over",
		"state:nobody":          "nowhere waiting",
		"state:backing_off":     "ill",
		"state:syncing":         "reported",
		"state:quarantined":     "",
		"state:connected":       `warning: unknown state "connected"`, // only the holder knows that word
		"state:runnnig":         `warning: unknown state "runnnig"`,
	} {
		search := NewSearch(query, nodes)
		var found []string
		for name, r := range exampleResources() {
			if search.Match(r) {
				found = append(found, name)
			}
		}
		for _, warning := range search.Warnings() {
			head, _, _ := strings.Cut(warning, ":")
			found = append(found, "warning: "+head)
		}
		if slices.Sort(found); strings.Join(found, " ") != want {
			t.Errorf("%q finds %q, want %q", query, found, want)
		}
	}
}
