package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

const feedSpec = `{"url":"wss://a.example/"}`

// feedDocuments returns a websocket document for each id.
func feedDocuments(spec string, ids ...string) string {
	var all strings.Builder
	for _, id := range ids {
		fmt.Fprintf(&all, `{"kind":"websocket","id":%q,"spec":%s}`+"\n", id, spec)
	}
	return all.String()
}

func TestApplyPrunesNothingInDoubt(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.does(feedDocuments(feedSpec, "a"), exitOK, "1 added", "apply", "-f", "-")
	const yamlDocument = "kind: websocket\nid: a\nspec: " + feedSpec + "\n"
	for _, c := range []struct{ file, content, says string }{
		{"websocket/a.json", "", "is empty"},
		{"websocket/a.yaml", "# nothing\n---\n", "is empty"},
		{"websocket/a.json.txt", feedSpec, "a.json.txt is skipped"},
		{"websocket/eu/a.json", feedSpec, `no node runs a kind "eu"`},
		{"all.yaml", yamlDocument + yamlDocument, "put --- between"},
		{"all.yaml", yamlDocument + "owner: me", "members kind, id, spec, owner"},
		{"all.yaml", strings.Replace(yamlDocument, "spec", "specs", 1), "members kind, id, specs"},
		{"all.yaml", "kind: websocket\nid: 1\nspec: {}", "numeric id in quotes"},
		{"all.json", `{"kind":"websocket","id":"a","id":"b","spec":` + feedSpec + "}", "members kind, id, id, spec"},
		{"all.json", feedDocuments(feedSpec, "b") + `{"kind":`, "all.json:2:8: the spec is not JSON"},
		{"websocket/a.yaml", "url: wss://a.example/xxxxx", "url contains xxxxx"},
	} {
		dir := tree(t, map[string]string{c.file: c.content, "websocket/new.json": feedSpec})
		d.does("", exitError, c.says, "apply", "-f", dir, "--prune", "--dry-run")
		d.does("", exitError, c.says, "apply", "-f", dir, "--prune")
	}
	d.does(feedDocuments(feedSpec, "new", "b", "c"), exitError, "remove 1 of 1", "apply", "-f", "-", "--prune", "--max-removal", "0.5")
	d.does("", exitUsage, "from 0 to 1", "apply", "-f", "-", "--max-removal", "NaN")
	d.does(`{"url":"wss://a.example/?k=xxxxx"}`, exitError, "url contains xxxxx", "put", "websocket/new")
	d.has("resources/websocket/new", "")

	const custom = `{"kind":"ticker","id":"a","spec":{}}`
	d.does(custom, exitError, "would be pending", "apply", "-f", "-", "--prune", "--dry-run")
	d.does(custom, exitOK, "ticker/a added\nwebsocket/a stays", "apply", "-f", "-", "--prune", "--wait", "0")
	d.does("", exitOK, "job/a added", "apply", "-f", tree(t, map[string]string{"job/a.json": "{}"}), "--custom-kinds", "job", "--wait=0")
	d.has("resources/websocket/a", feedSpec)
	d.does(feedDocuments(feedSpec, "a"), exitError, "pending: no_node", "apply", "-f", "-", "--wait", "1ms")
}

func TestApplyKeepsAPause(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	apply := func(members, says string, flags ...string) {
		t.Helper()
		d.does(feedDocuments(`{"url":"wss://a.example/"`+members+"}", "a"), exitOK, says, append([]string{"apply", "-f", "-"}, flags...)...)
	}
	apply(`,"paused":false`, "1 added")
	d.does("", exitOK, "", "pause", "websocket/a")
	apply(`,"paused":false`, "unchanged: it stays paused", "--wait")
	apply(`,"weight":2`, "changed: it stays paused")
	apply(`,"weight":3`, "changed: it stays paused", "--force")
	d.has("resources/websocket/a", `{"paused":true,"url":"wss://a.example/","weight":3}`)
	d.does("", exitOK, "", "resume", "websocket/a")
	apply(`,"weight":3`, "1 unchanged")
	apply(`,"paused":true`, "+ paused: true")
	apply("", "- paused: true") // the file's own pause ends with the file
	d.has("resources/websocket/a", feedSpec)
}

func TestExportAndAdopt(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.put("resources/websocket/a", `{"url":"wss://a.example/BTC-USD?depth=10","subscribe":[{"z":0.10,"a":"\u00e9"}]}`)
	d.put("resources/source/s", `{"url":"https://a.example/","kind":"websocket"}`)
	exported := d.does("", exitOK, "url: wss://a.example/BTC-USD?depth=10\n", "get", "-o", "yaml")
	d.does(exported, exitOK, "websocket/a: ok", "validate", "-")
	var report applyReport
	said := d.does(exported, exitOK, "", "apply", "-f", "-", "-o", "json")
	if err := json.Unmarshal([]byte(said), &report); err != nil || report.Counts["adopted"] != 2 || report.Resources[1].ID != "a" {
		t.Errorf("%v: %s", err, said)
	}
	d.does(exported, exitOK, `belongs to the owner "apply"`, "apply", "-f", "-", "--owner", "other")

	d.put("resources/websocket/listed", feedSpec)
	d.put("state/source/s/owned/websocket/listed", "00")
	d.does("", exitOK, "left out 1 resource managed by a source\n"+exported, "get", "-o", "yaml")
	d.does(feedDocuments(feedSpec, "listed"), exitOK, "belongs to source/s", "apply", "-f", "-", "--prune")
	d.has("resources/websocket/a", "")
}

// Neither many specs nor large ones exceed etcd's limits for a transaction.
func TestApplyInBatches(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	ids := make([]string, 130)
	for i := range ids {
		ids[i] = fmt.Sprint("r", i)
	}
	large := feedDocuments(`{"url":"wss://a.example/"`+strings.Repeat(" ", 800<<10)+"}", "a", "b")
	d.does(feedDocuments(feedSpec, ids...)+large, exitOK, "132 added", "apply", "-f", "-")
	d.does(feedDocuments(feedSpec, ids[:66]...), exitOK, "66 removed, 66 unchanged", "apply", "-f", "-", "--prune", "--max-removal", "0.5")
}
