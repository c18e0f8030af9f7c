package control

import (
	"slices"
	"strings"
	"testing"
	"time"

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
	nodes := []cluster.NodeInfo{{ID: "Fra-1", Zone: "fra"}, {ID: "ams-1", Zone: "ams"}}
	for query, want := range map[string]string{
		"":                               "done ill nowhere over paused reported waiting well",
		"trades":                         "well",
		"answered":                       "ill over",
		"answered gone":                  "over",
		"fra-1":                          "well",
		"node:ams-1":                     "ill over",
		"node:nobody":                    "nowhere paused waiting",
		"zone:ams kind:webhook":          "over",
		"kind:websocket":                 "nowhere well",
		"id:sh":                          "ill over",
		"zone=us":                        "nowhere",
		"troubled":                       "ill over",
		"Backing off":                    "ill",
		"troubled: backing_off":          "ill",
		"running syncing":                "reported",
		"held":                           "",
		"ams":                            "ill over",
		"node":                           "nowhere", // a plain word without its colon
		"state:pending":                  "nowhere waiting",
		"state:paused":                   "paused",
		"STATE:Running":                  "reported well",
		"state:troubled":                 "ill nowhere over",
		"phase:done,paused":              "done paused",
		"state:held":                     "reported well",
		"state:trouble":                  "ill nowhere over",
		"state:trouble,-nobody":          "ill over",
		"state:-running,-done,-troubled": "paused waiting",
		"state:paused,-runnnig":          `paused warning: unknown state "runnnig"`,
		"state:over":                     "over",
		"state:nobody":                   "nowhere waiting",
		"state:backing_off":              "ill",
		"state:syncing":                  "reported",
		"state:quarantined":              "",
		"state:connected":                `warning: unknown state "connected"`, // only the holder knows that word
		"state:runnnig":                  `warning: unknown state "runnnig"`,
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

// Each word selects what docs/reference/states.md says, also among resources with invalid specs. A new word needs a
// row.
func TestStateWords(t *testing.T) {
	all := exampleResources()
	for name, status := range map[string]string{
		"new":     `{"node":"a","state":"invalid","last_error":"no url"}`,
		"updated": `{"node":"a","state":"connected","last_error":"no url","rejected":"no url"}`,
		"both":    `{"node":"a","state":"silent","last_error":"no pong","rejected":"no url"}`,
		"older":   `{"node":"a","state":"connected","last_error":"no url"}`, // as release 0.3 records an invalid update
	} {
		key, records := cluster.Key{Kind: "websocket", ID: name}, newRecords()
		records.add(cluster.Record{Path: cluster.StatusPath(key), Value: []byte(status)})
		all[name] = new(New(Config{}).Report(cluster.ResourceInfo{Key: key, SpecRev: 1, Holder: "a", Epoch: 2, State: StateHeld}, records))
	}
	all["unreadable"] = new(New(Config{}).Report(cluster.ResourceInfo{Pending: &cluster.PendingInfo{Reason: cluster.UnheldInvalid}}, nil))
	all["key"] = new(Malformed(cluster.MalformedInfo{}))
	all["unread"] = new(New(Config{}).Report(cluster.ResourceInfo{Holder: "a"}, nil))
	all["well"].From, all["well"].Since = "a", time.Now().Add(time.Hour)
	const troubled = "both ill key new nowhere older over unreadable updated"
	wants := map[string]string{
		"pending": "nowhere waiting", "paused": "paused", "done": "done", "unknown": "unread",
		"running": "reported well", "well": "reported well", "held": "reported well", "moving": "well",
		"troubled": troubled, "trouble": troubled, "nobody": "nowhere unreadable waiting",
		"invalid": "both key new unreadable updated", "over": "both new over updated",
		"malformed": "key", "silent": "both", "backing_off": "ill", "disabled": "over",
	}
	for _, word := range StateWords() {
		want, listed := wants[word]
		if !listed && !slices.Contains(troubleStates, word) {
			t.Errorf("%s has no row in this test", word)
		}
		var found []string
		for name, r := range all {
			if NewStateFilter(word).Match(r) {
				found = append(found, name)
			}
		}
		if slices.Sort(found); strings.Join(found, " ") != want {
			t.Errorf("%s selects %q, want %q", word, found, want)
		}
	}
	if r := all["both"]; r.State != stateInvalid || r.Reason() != "no url; the last valid spec is in use, and is silent: no pong" {
		t.Errorf("a failing resource with an invalid update is %s: %s; want invalid, with both errors", r.State, r.Reason())
	}
	for words, want := range map[string]bool{"Trouble": true, "-paused": true, "-trouble": false, "running": false} {
		if got := NewStateFilter(words).MatchSchedule(&Schedule{Phase: Troubled}); got != want {
			t.Errorf("%s selects a troubled schedule: %v, want %v", words, got, want)
		}
	}
}
