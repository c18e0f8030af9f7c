package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/drm-cluster/drm"
)

// writeTree writes files into a new temporary directory and returns its path.
func writeTree(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		writeFile(t, filepath.Join(dir, name), text)
	}
	return dir
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// A filter that misses unnamed events is accepted, with a warning that has the remedy.
func TestUnnamedEventsAreWarnedOf(t *testing.T) {
	t.Parallel()
	const (
		spec   = `{"url": "https://a.example/", "stream": "sse", "filter": "event == 'message'"}`
		remedy = "write event in ['', 'message'] in filter"
	)
	d, dir := newTestCLI(t), writeTree(t, map[string]string{"http_poll/s.json": spec})
	d.expectRun("", exitOK, remedy, "validate", dir)
	d.expectRun("data: 1\n\n", exitOK, remedy, "validate", "--sample", "-", dir)
	d.expectRun("", exitOK, remedy, "apply", "-f", dir)
	d.expectRun(spec, exitOK, remedy, "put", "http_poll/other")
}

// Applying a directory adds, changes and prunes its resources, and leaves those of other writers alone.
func TestApply(t *testing.T) {
	t.Parallel()
	d := newTestCLI(t)
	files := map[string]string{
		"websocket/one.yaml":  "url: wss://a.example/one\nweight: 2\n",
		"more/several.yml":    "kind: websocket\nid: two\nspec:\n  url: wss://a.example/two\n---\nkind: webhook\nid: shop\nspec: {url: 'https://a.example/', topics: [orders]}\n",
		"more/notes.txt":      "no spec",
		".git/websocket/x.md": "",
	}
	for i := range 11 {
		files[fmt.Sprintf("websocket/r%d.json", i)] = fmt.Sprintf("{\"url\": \"wss://a.example/%d\"}\n", i)
	}
	dir := writeTree(t, files)
	d.expectRun("", exitOK, "would be: 14 added\n", "apply", "-f", dir, "--dry-run")
	d.expectValue("resources/websocket/one", "")
	d.expectRun("", exitOK, "websocket/one added\n", "apply", "-f", dir)
	d.expectValue("resources/websocket/one", `{"url":"wss://a.example/one","weight":2}`)
	d.expectValue("resources/websocket/r1", "{\"url\": \"wss://a.example/1\"}\n")
	if output := d.expectRun("", exitOK, "", "apply", "-f", dir); !strings.HasSuffix(output, "notes.txt: skipped: not a .json, .yaml or .yml file\n14 unchanged\n") {
		t.Errorf("applied again, it says:\n%s", output)
	}

	d.put("resources/websocket/foreign", `{"url":"wss://b.example/"}`)
	writeFile(t, dir+"/websocket/one.yaml", "url: wss://a.example/one\nweight: 3\n")
	for _, name := range []string{"/websocket/r1.json", "/websocket/r2.json"} {
		if err := os.Remove(dir + name); err != nil {
			t.Fatal(err)
		}
	}
	d.expectRun("", exitOK, "websocket/r2 is paused", "pause", "websocket/r2")
	d.expectRun("", exitError, "nothing was applied", "apply", "-f", dir, "--prune", "--owner", "another")
	d.expectRun("", exitOK, "websocket/one changed\n  - weight: 2\n  + weight: 3\nwebsocket/r1 removed\n"+
		"websocket/r2 stays: not pruned while it is paused by hand; drm remove removes it\n1 changed, 1 removed, 11 unchanged\n", "apply", "-f", dir, "--prune")
	d.expectValue("resources/websocket/r1", "")
	d.expectValue("resources/websocket/r2", "{\"paused\":true,\"url\": \"wss://a.example/2\"}\n")
	d.expectValue("resources/websocket/foreign", `{"url":"wss://b.example/"}`)

	// A resource that was removed and recreated belongs to the client that recreated it, even if the spec is the same.
	spec := `{"url": "wss://a.example/3"}`
	d.expectRun("", exitOK, "", "remove", "websocket/r3")
	d.put("resources/websocket/r3", spec)
	if err := os.Remove(dir + "/websocket/r3.json"); err != nil {
		t.Fatal(err)
	}
	d.expectRun("", exitOK, "websocket/r3 stays: ", "apply", "-f", dir, "--prune")
	d.expectValue("resources/websocket/r3", spec)

	// Another writer's change is overwritten only with --force.
	d.put("resources/websocket/one", `{"url":"wss://a.example/one","weight":4}`)
	writeFile(t, dir+"/websocket/new.json", spec)
	d.expectRun("", exitError, "websocket/one differs\n  - weight: 4\n", "apply", "-f", dir)
	d.expectValue("resources/websocket/one", `{"url":"wss://a.example/one","weight":4}`)
	d.expectValue("resources/websocket/new", "")
	d.expectRun("", exitOK, "websocket/one changed", "apply", "-f", dir, "--force")
	d.expectValue("resources/websocket/one", `{"url":"wss://a.example/one","weight":3}`)
}

// If any file has an error, nothing is written and all errors are reported.
func TestApplyRefuses(t *testing.T) {
	d := newTestCLI(t)
	dir := writeTree(t, map[string]string{
		"websocket/good.json": `{"url":"wss://a.example/"}`,
		"websocket/bad.json":  "{\n  \"urll\": \"wss://a.example/\"}",
		"websocket/good.yaml": "url: wss://b.example/",
		"several.yaml":        "url: a\n---\nurl: b",
		"ticker/a b.json":     "{}",
	})
	for _, wantText := range []string{
		"/websocket/bad.json:2:3: urll is not a known field", "good.yaml: websocket/good is already defined in ", "several.yaml:3:1: the spec doesn't name its resource", "no resource can be called ticker/a b",
	} {
		d.expectRun("", exitError, wantText, "apply", "-f", dir)
	}
	d.expectValue("resources/websocket/good", "")
	d.expectRun("", exitError, "no specs in", "apply", "-f", t.TempDir(), "--prune")
	d.expectRun("", exitError, "no such file", "apply", "-f", dir+"/nowhere")
	d.expectRun("", exitUsage, "with -f", "apply")
	d.expectRun("", exitUsage, "put -f before each file", "apply", dir)
	d.expectRun(`{"url":"wss://a.example/"}`, exitError, "doesn't name its resource", "apply", "-f", "-")
	d.expectRun(`{"kind":"websocket","id":"a","spec":{"url":"wss://a.example/"}}`, exitOK, "1 added", "apply", "-f", "-")
}

// Only the program that runs a custom kind can validate its specs, so apply waits for the holder.
func TestApplyWaitsForTheHolder(t *testing.T) {
	t.Parallel()
	d := newTestCLI(t)
	spec := func(symbol string) string { return `{"kind":"ticker","id":"a","spec":{"symbol":"` + symbol + `"}}` }
	d.expectRun(spec("BTC"), exitError, "ticker/a: it was applied, but is pending: no_node: ", "apply", "-f", "-", "--wait", "1ms")

	node, err := drm.Open(t.Context(), drm.Options{Endpoints: []string{strings.TrimPrefix(d.env[0], "ETCDCTL_ENDPOINTS=")}, ID: "a"})
	if err != nil {
		t.Fatal(err)
	}
	node.HandleFunc("ticker", func(ctx context.Context, r *drm.Resource) error {
		if !strings.Contains(string(r.Spec), "BTC") {
			return errors.New("there is no such symbol")
		}
		<-ctx.Done()
		return nil
	})
	ctx, leave := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- node.Run(ctx) }()
	defer func() {
		leave()
		<-ended
		if err := node.Close(); err != nil {
			t.Error(err)
		}
	}()
	d.expectRun(spec("ETH"), exitError, "there is no such symbol", "apply", "-f", "-", "--wait", "1m")
	d.expectRun(spec("BTC-2"), exitOK, "1 changed", "apply", "-f", "-", "--wait", "1m")
}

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
	d := newTestCLI(t)
	d.expectRun(feedDocuments(feedSpec, "a"), exitOK, "1 added", "apply", "-f", "-")
	const yamlDocument = "kind: websocket\nid: a\nspec: " + feedSpec + "\n"
	for _, c := range []struct{ file, content, wantText string }{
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
		dir := writeTree(t, map[string]string{c.file: c.content, "websocket/new.json": feedSpec})
		d.expectRun("", exitError, c.wantText, "apply", "-f", dir, "--prune", "--dry-run")
		d.expectRun("", exitError, c.wantText, "apply", "-f", dir, "--prune")
	}
	d.expectRun(feedDocuments(feedSpec, "new", "b", "c"), exitError, "remove 1 of 1", "apply", "-f", "-", "--prune", "--max-removal", "0.5")
	d.expectRun("", exitUsage, "from 0 to 1", "apply", "-f", "-", "--max-removal", "NaN")
	d.expectRun(`{"url":"wss://a.example/?k=xxxxx"}`, exitError, "url contains xxxxx", "put", "websocket/new")
	d.expectValue("resources/websocket/new", "")

	const custom = `{"kind":"ticker","id":"a","spec":{}}`
	d.expectRun(custom, exitError, "would be pending", "apply", "-f", "-", "--prune", "--dry-run")
	d.expectRun(custom, exitOK, "ticker/a added\nwebsocket/a stays", "apply", "-f", "-", "--prune", "--max-removal", "1", "--wait", "0")
	d.expectRun("", exitOK, "job/a added", "apply", "-f", writeTree(t, map[string]string{"job/a.json": "{}"}), "--custom-kinds", "job", "--wait=0")
	d.expectValue("resources/websocket/a", feedSpec)
	d.expectRun(feedDocuments(feedSpec, "a"), exitError, "pending: no_node", "apply", "-f", "-", "--wait", "1ms")
}

func TestApplyKeepsAPause(t *testing.T) {
	t.Parallel()
	d := newTestCLI(t)
	apply := func(members, wantText string, flags ...string) {
		t.Helper()
		d.expectRun(feedDocuments(`{"url":"wss://a.example/"`+members+"}", "a"), exitOK, wantText, append([]string{"apply", "-f", "-"}, flags...)...)
	}
	apply(`,"paused":false`, "1 added")
	d.expectRun("", exitOK, "", "pause", "websocket/a")
	apply(`,"paused":false`, "unchanged: it stays paused", "--wait")
	apply(`,"weight":2`, "changed: it stays paused")
	apply(`,"weight":3`, "changed: it stays paused", "--force")
	d.expectValue("resources/websocket/a", `{"paused":true,"url":"wss://a.example/","weight":3}`)
	d.expectRun("", exitOK, "", "resume", "websocket/a")
	apply(`,"weight":3`, "1 unchanged")
	apply(`,"paused":true`, "+ paused: true")
	apply("", "- paused: true") // a pause that came from the file is removed with the field
	d.expectValue("resources/websocket/a", feedSpec)
}

func TestExportAndAdopt(t *testing.T) {
	t.Parallel()
	d := newTestCLI(t)
	d.put("resources/websocket/a", `{"url":"wss://a.example/BTC-USD?depth=10","subscribe":[{"z":0.10,"a":"\u00e9"}]}`)
	d.put("resources/source/s", `{"url":"https://a.example/","kind":"websocket"}`)
	exported := d.expectRun("", exitOK, "url: wss://a.example/BTC-USD?depth=10\n", "get", "-o", "yaml")
	d.expectRun(exported, exitOK, "websocket/a: ok", "validate", "-")
	var report applyReport
	output := d.expectRun(exported, exitOK, "", "apply", "-f", "-", "-o", "json")
	if err := json.Unmarshal([]byte(output), &report); err != nil || report.Counts["adopted"] != 2 || report.Resources[1].ID != "a" {
		t.Errorf("%v: %s", err, output)
	}
	d.expectRun(exported, exitOK, `belongs to the owner "apply"`, "apply", "-f", "-", "--owner", "other")

	d.put("resources/websocket/listed", feedSpec)
	d.put("state/source/s/owned/websocket/listed", "00")
	d.expectRun("", exitOK, "omitted 1 resource managed by a source\n"+exported, "get", "-o", "yaml")
	d.expectRun(feedDocuments(feedSpec, "listed"), exitOK, "belongs to source/s", "apply", "-f", "-", "--prune", "--max-removal=1")
	d.expectValue("resources/websocket/a", "")
}

// Neither many specs nor large ones exceed etcd's limits for a transaction.
func TestApplyInBatches(t *testing.T) {
	t.Parallel()
	d := newTestCLI(t)
	ids := make([]string, 130)
	for i := range ids {
		ids[i] = fmt.Sprint("r", i)
	}
	large := feedDocuments(`{"url":"wss://a.example/"`+strings.Repeat(" ", 800<<10)+"}", "a", "b")
	d.expectRun(feedDocuments(feedSpec, ids...)+large, exitOK, "132 added", "apply", "-f", "-")
	d.expectRun(feedDocuments(feedSpec, ids[:66]...), exitOK, "66 removed, 66 unchanged", "apply", "-f", "-", "--prune", "--max-removal", "0.5")
}

// A truncated file is still valid, and a pipeline has nobody to ask.
func TestApplyWithoutATerminalPrunesAtMostHalf(t *testing.T) {
	t.Parallel()
	d := newTestCLI(t)
	d.expectRun(feedDocuments(feedSpec, "a", "b", "c", "d", "e", "f"), exitOK, "6 added", "apply", "-f", "-")
	truncated := feedDocuments(feedSpec, "a", "b", "new")
	d.expectRun(truncated, exitError, "remove 4 of 6", "apply", "-f", "-", "--prune", "--dry-run")
	d.expectRun(truncated, exitError, "remove 4 of 6", "apply", "-f", "-", "--prune")
	d.expectValue("resources/websocket/f", feedSpec)
	d.expectValue("resources/websocket/new", "")
	d.expectRun(feedDocuments(feedSpec, "a", "b", "c"), exitOK, "3 removed", "apply", "-f", "-", "--prune")
	d.expectRun(feedDocuments(feedSpec, "a"), exitOK, "2 removed", "apply", "-f", "-", "--prune", "--max-removal", "1")
}
