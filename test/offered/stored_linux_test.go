//go:build e2e

package offered

import (
	"archive/tar"
	"bufio"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/fstest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	library "github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// storedWorkCursor is what the command of script/s has saved. A float64 cannot represent the number.
const storedWorkCursor = `{"n":9007199254740993}`

var (
	// storedNodes are the IDs of the nodes that were killed.
	storedNodes = []string{"n0", "n1"}
	// onceJob has run once before the archive was made, and its period is twenty years.
	onceJob = []string{"exec", "once", "--once-in", "175200h", "--", "echo", "ran"}
)

// The current version continues from the etcd data of a release's killed nodes, without losing, repeating or misreading
// anything.
func TestStoredOpensWhole(t *testing.T) {
	t.Parallel()
	for _, release := range fleet.Releases {
		t.Run(release, func(t *testing.T) {
			// Each release waits 10 s for its nodes' leases to expire, one after the other: their specs name the same port.
			if release != fleet.LastRelease { // its data has the most formats
				long.SkipUnlessLong(t)
			}
			checkArchive(t, release)
		})
	}
}

func checkArchive(t *testing.T, release string) {
	o := &peers{}
	startPeers(t, o)
	f := restoreCluster(t, filepath.Join(release, "stored.tar.gz"))
	o.waitFor(t, "the waiting events are not delivered", func() bool { return len(o.got["/hook/wait"]) >= 5 })
	// The second round arrives after any duplicates that the first could have caused.
	for _, id := range []string{"o-new", "o-last"} {
		if err := f.Put(t.Context(), "topics/orders/"+id, `{"type":"order.paid","data":{"n":9}}`); err != nil {
			t.Fatal(err)
		}
		o.addItem(t)
		o.waitFor(t, id+" is not delivered", func() bool {
			return o.hasReceived("/hook/ok", id) && o.hasReceived("/hook/dead", id) && o.hasReceived("/hook/wait", id)
		})
		o.waitFor(t, "the new items of the poll and the stream did not arrive", func() bool {
			return len(o.got["/sink/items"]) >= o.added && len(o.got["/sink/ledger"]) >= o.added
		})
	}
	o.waitFor(t, "websockets are not held", func() bool {
		return o.open["/one"] == 1 && o.open["/two"] == 1 && o.open["/plain"] == 1
	})

	for path, want := range map[string][]string{
		"/hook/ok":     {"o-new", "o-last"},
		"/hook/dead":   {"o-new", "o-last"}, // the stored events remain dead letters
		"/hook/wait":   {"o-1", "o-2", "o-3", "o-4", "o-5", "o-new", "o-last"},
		"/sink/items":  {"6", "7"},
		"/sink/ledger": {"4", "5"},
	} {
		got := o.received(path)
		if path == "/hook/dead" { // this receiver refuses events, so they are retried
			got = slices.Compact(slices.Sorted(slices.Values(got)))
		}
		if !equalUnordered(got, want) {
			t.Errorf("%s got %v, want %v", path, got, want)
		}
	}
	checkDeadLetters(t, f)
	if _, output := runCommand(t, f, "get", "websocket/plain"); !strings.Contains(output, "pings is not a known field") {
		t.Errorf("the invalid spec beside the last good one is not shown:\n%s", output)
	}
	if _, output := runCommand(t, f, "nodes"); !strings.Contains(output, "kept back") {
		t.Errorf("the cordon of n9 is not shown:\n%s", output)
	}
	if isAtLeast(release, "698f37b") {
		checkTakenID(t, f)
		checkSavedValue(t, f)
		checkAppliedResources(t, f, o)
	}
	if isAtLeast(release, "69f4c37") {
		checkTokens(t, o)
		checkWorkCursor(t, f)
		checkSchedule(t, f)
	}
	if isAtLeast(release, "0ffba71") {
		checkTableRows(t, o)
		checkPausedSchedule(t, f)
	}
	if isAtLeast(release, "447d8bf") {
		checkOnceMarker(t, f)
	}
	checkSourceOwnership(t, f, o)
	if o.overlapPath != "" {
		t.Errorf("%s was held twice", o.overlapPath)
	}
}

// restoreCluster starts etcd on the data in archive and launches two nodes of the current version.
func restoreCluster(t *testing.T, archive string) *fleet.Fleet {
	t.Helper()
	dir := t.TempDir()
	modified := unpack(t, archive, dir)
	etcd := &etcdtest.Server{Dir: filepath.Join(dir, "etcd")}
	etcd.Start(t)
	t.Cleanup(etcd.Stop)
	f := newFleet(t, locateDrm(), etcd)
	// By default, a webhook is disabled after failing for 5 days and drops its dead letters after 7 days. The state of
	// the failing webhook is made less than a day old, so that the result does not depend on the age of the archive.
	days := int(time.Since(modified) / (24 * time.Hour))
	shiftDates(t, f, "state/webhook/dead/", days)
	// The stored access token lasts an hour, and must not have expired.
	shiftDates(t, f, "tokens/", days+1)
	for _, id := range storedNodes {
		if _, err := f.Launch(id); err != nil {
			t.Fatal(err)
		}
	}
	return f
}

// timestampDate matches the date of an RFC 3339 timestamp, with the T that follows it.
var timestampDate = regexp.MustCompile(`\d{4}-\d\d-\d\dT`)

// shiftDates adds days to each timestamp in the values below dir. All other bytes stay as the release wrote them.
func shiftDates(t *testing.T, f *fleet.Fleet, dir string, days int) {
	t.Helper()
	const layout = time.DateOnly + "T"
	for name, value := range readValues(t, f, dir) {
		shifted := timestampDate.ReplaceAllStringFunc(value, func(text string) string {
			date, err := time.Parse(layout, text)
			if err != nil {
				t.Fatal(err)
			}
			return date.AddDate(0, 0, days).Format(layout)
		})
		if err := f.Put(t.Context(), dir+name, shifted); err != nil {
			t.Fatal(err)
		}
	}
}

// readValues returns the values that etcd has below dir, by the rest of their keys.
func readValues(t *testing.T, f *fleet.Fleet, dir string) map[string]string {
	t.Helper()
	response, err := f.Client.Get(t.Context(), f.Prefix+dir, clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]string{}
	for _, kv := range response.Kvs {
		values[strings.TrimPrefix(string(kv.Key), f.Prefix+dir)] = string(kv.Value)
	}
	return values
}

// runCommand runs a drm command against the etcd of f and returns the exit code and the output.
func runCommand(t *testing.T, f *fleet.Fleet, args ...string) (code int, output string) {
	t.Helper()
	return runDrm(t, addEndpoints(f, args)...)
}

// addEndpoints returns the arguments of a drm command with the endpoint of f's etcd.
func addEndpoints(f *fleet.Fleet, args []string) []string {
	return slices.Concat(args[:1], []string{"--endpoints", f.Client.Endpoints()[0]}, args[1:])
}

// checkDeadLetters checks that "drm deliveries" lists the five stored events as dead letters of webhook/dead.
func checkDeadLetters(t *testing.T, f *fleet.Fleet) {
	t.Helper()
	_, output := runCommand(t, f, "deliveries", "webhook/dead", "--dead", "--output", "json")
	var deliveries struct {
		Events []struct{ Event string }
	}
	if err := json.Unmarshal([]byte(output), &deliveries); err != nil {
		t.Fatalf("decode deliveries: %v\n%s", err, output)
	}
	dead := map[string]bool{}
	for _, e := range deliveries.Events {
		_, id, _ := strings.Cut(e.Event, "~orders~")
		dead[id] = true
	}
	for _, id := range []string{"o-1", "o-2", "o-3", "o-4", "o-5"} {
		if !dead[id] {
			t.Errorf("%s is not among the dead letters %v", id, deliveries.Events)
		}
	}
}

// checkTakenID checks that the id i-1 still belongs to the stored event of the topic invoices, whose data is 1.
func checkTakenID(t *testing.T, f *fleet.Fleet) {
	t.Helper()
	for _, c := range []struct {
		name, topic, data string
		code              int
	}{
		{"the stored event again", "invoices", "1", 0},
		{"a different event with the taken id", "invoices", "2", 1},
		{"the taken id in another topic", "receipts", "1", 0},
	} {
		if code, output := runCommand(t, f, "publish", c.topic, "--id", "i-1", "--data", c.data); code != c.code {
			t.Errorf("publish %s: exit code %d, want %d:\n%s", c.name, code, c.code, output)
		}
	}
	if ids := listKeys(t, f, "topics/invoices/"); !slices.Equal(ids, []string{"i-1"}) {
		t.Errorf("invoices has the events %v, want only i-1", ids)
	}
	// The key taken/i-1 reserves the id across topics, so the event in receipts gets a suffix.
	if ids := listKeys(t, f, "topics/receipts/"); len(ids) != 1 || !strings.HasPrefix(ids[0], "i-1-") {
		t.Errorf("receipts has the events %v, want only i-1 with a suffix", ids)
	}
}

// listKeys returns the sorted keys that etcd has below dir, relative to dir.
func listKeys(t *testing.T, f *fleet.Fleet, dir string) []string {
	t.Helper()
	return slices.Sorted(maps.Keys(readValues(t, f, dir)))
}

// checkSavedValue checks that a handler of counter/c loads the value that a program saved with Resource.Save.
func checkSavedValue(t *testing.T, f *fleet.Fleet) {
	t.Helper()
	const want int64 = 1<<53 + 1 // a float64 cannot represent this value
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	node, err := library.Open(ctx, library.Options{
		ID: "reader", Etcd: clientv3.Config{Endpoints: f.Client.Endpoints()}, Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	var got atomic.Int64
	node.HandleFunc("counter", func(held context.Context, r *library.Resource) error {
		var cursor int64
		if err := r.Load(held, "cursor", &cursor); err != nil {
			return err
		}
		got.Store(cursor)
		cancel()
		<-held.Done()
		return nil
	})
	if err := node.Run(ctx); err != nil {
		t.Fatal(err)
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		t.Errorf("the handler of counter/c loaded no value within %v", waitTimeout)
	} else if got.Load() != want {
		t.Errorf("the handler of counter/c loaded %d, want %d", got.Load(), want)
	}
}

// checkAppliedResources checks that the three applied websockets run and that "drm apply" still owns them: --prune
// removes the one that has no file, and no resource of another owner.
func checkAppliedResources(t *testing.T, f *fleet.Fleet, o *peers) {
	t.Helper()
	o.waitFor(t, "the applied websockets are not connected", func() bool {
		return o.open["/filed-1"] == 1 && o.open["/filed-2"] == 1 && o.open["/filed-3"] == 1
	})
	code, output := runCommand(t, f, "apply", "--file", writeSpecFiles(t, "filed-1", "filed-2"), "--prune")
	want := []string{"filed-1", "filed-2", "listed-one", "listed-two", "plain"}
	if got := listKeys(t, f, "resources/websocket/"); code != 0 || !slices.Equal(got, want) {
		t.Errorf("drm apply --prune exited with %d and left %v, want 0 and %v:\n%s", code, got, want, output)
	}
}

// writeSpecFiles returns a new directory for "drm apply", with a websocket for each id.
func writeSpecFiles(t *testing.T, ids ...string) string {
	t.Helper()
	dir, files := t.TempDir(), fstest.MapFS{}
	for _, id := range ids {
		files["websocket/"+id+".yaml"] = &fstest.MapFile{Data: []byte("url: ws://" + feedAddress + "/" + id + "\n")}
	}
	must(t, os.CopyFS(dir, files))
	return dir
}

// checkTokens checks that http_poll/account first uses the stored access token A0. When the server refuses A0, the poll
// must log in with the rotated refresh token R1, because R0 in its spec is spent.
func checkTokens(t *testing.T, o *peers) {
	t.Helper()
	o.waitFor(t, "http_poll/account did not poll with a new access token", func() bool { return o.hasReceived("/account", "A1") })
	for path, want := range map[string][]string{"/account": {"A0", "A1"}, "/token": {"R1"}} {
		got := o.received(path)
		if path == "/account" { // each poll sends its token
			got = slices.Compact(got)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s got the tokens %v, want %v", path, got, want)
		}
	}
}

// checkWorkCursor checks that "drm work" gives the command of script/s the cursor that its last run saved.
func checkWorkCursor(t *testing.T, f *fleet.Fleet) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "input")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	fifo, err := os.OpenFile(path, os.O_RDWR, 0) // a read-only open would block until the command starts
	if err != nil {
		t.Fatal(err)
	}
	defer fifo.Close()
	if err := fifo.SetReadDeadline(time.Now().Add(waitTimeout)); err != nil {
		t.Fatal(err)
	}
	node, err := f.LaunchWork("worker", "script", []string{"sh", "-c", `head -n 1 >"$0"`, path})
	if err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(fifo).ReadBytes('\n')
	if err != nil {
		t.Fatalf("read the input of script/s: %v\n%s", err, node.Tail())
	}
	var input struct{ Saved json.RawMessage }
	if err := json.Unmarshal(line, &input); err != nil || string(input.Saved) != storedWorkCursor {
		t.Errorf("the command of script/s got %q, want the saved cursor %s", line, storedWorkCursor)
	}
}

// checkSchedule checks that "drm get locks" shows the record of the schedule "report", whose last run failed.
func checkSchedule(t *testing.T, f *fleet.Fleet) {
	t.Helper()
	type schedule struct{ Expression, Due, Node, Epoch, Result, Error, Ended string }
	type lock struct {
		Name     string
		Schedule schedule
	}
	var stored schedule
	if readLastRun(t, f, &stored); stored.Result != "failed" {
		t.Fatalf("schedules/report is %+v, want a failed run", stored)
	}
	_, output := runCommand(t, f, "get", "locks", "--output", "json")
	var got []lock
	if err := json.Unmarshal([]byte(output), &got); err != nil {
		t.Fatalf("decode locks: %v\n%s", err, output)
	}
	got = slices.DeleteFunc(got, func(l lock) bool { return l.Name == onceJob[1] })
	if want := []lock{{"report", stored}}; !slices.Equal(got, want) {
		t.Errorf("drm get locks shows %+v, want %+v", got, want)
	}
}

// readLastRun decodes the stored record of the schedule "report", and then the newest run of its history, into run.
// Release 0.3 has no history, and its one run is at the top level.
func readLastRun(t *testing.T, f *fleet.Fleet, run any) {
	t.Helper()
	value := []byte(readValues(t, f, "schedules/")["report"])
	var record struct{ Runs []json.RawMessage }
	must(t, errors.Join(json.Unmarshal(value, run), json.Unmarshal(value, &record)))
	if len(record.Runs) > 0 {
		must(t, json.Unmarshal(record.Runs[0], run))
	}
}

// checkTableRows checks that http_poll/table delivers only the rows that are new in its CSV file.
func checkTableRows(t *testing.T, o *peers) {
	t.Helper()
	o.waitFor(t, "the last row of the table did not arrive", func() bool { return o.hasReceived("/sink/table", "7") })
	if got, want := o.received("/sink/table"), []string{"6", "7"}; !slices.Equal(got, want) {
		t.Errorf("/sink/table got %v, want %v", got, want)
	}
}

// checkPausedSchedule checks that "drm describe" shows the pause and the history of the schedule "report".
func checkPausedSchedule(t *testing.T, f *fleet.Fleet) {
	t.Helper()
	var stored struct{ Started, Ended time.Time }
	readLastRun(t, f, &stored)
	took := stored.Ended.Sub(stored.Started).Truncate(time.Millisecond).String()
	_, output := runCommand(t, f, "describe", "schedule/report")
	for _, want := range []string{`Phase: +paused`, `Failures: +1`, `\S+Z +` + took + ` +1 +failed: exit code 1`} {
		if !regexp.MustCompile(want).MatchString(output) {
			t.Errorf("drm describe schedule/report shows no %q:\n%s", want, output)
		}
	}
}

// checkOnceMarker checks that onceJob doesn't run again within its period.
func checkOnceMarker(t *testing.T, f *fleet.Fleet) {
	t.Helper()
	if code, output := runCommand(t, f, onceJob...); code != 0 || output != "" {
		t.Errorf("drm %s exited with %d and printed %q, want 0 and no run", onceJob, code, output)
	}
}

// checkSourceOwnership checks that source/list still owns its websockets: it removes the one that is no longer listed.
func checkSourceOwnership(t *testing.T, f *fleet.Fleet, o *peers) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	deletions := f.Client.Watch(ctx, f.Prefix+"resources/websocket/listed-two", clientv3.WithFilterPut(), clientv3.WithCreatedNotify())
	<-deletions // the watch is established
	o.delistEntry()
	<-deletions // closed on timeout
	if got, want := listKeys(t, f, "resources/websocket/listed-"), []string{"one"}; !slices.Equal(got, want) {
		t.Errorf("source/list left the websockets %v, want %v", got, want)
	}
}

func equalUnordered(a, b []string) bool {
	a, b = slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b))
	return slices.Equal(a, b)
}

// unpack extracts an archive into dir, and returns the latest modification time of its files.
func unpack(t *testing.T, archive, dir string) (modified time.Time) {
	t.Helper()
	file, err := os.Open(archive)
	must(t, err)
	defer file.Close()
	plain, err := gzip.NewReader(file)
	must(t, err)
	for files := tar.NewReader(plain); ; {
		header, err := files.Next()
		if errors.Is(err, io.EOF) {
			return modified
		}
		must(t, err)
		if header.ModTime.After(modified) {
			modified = header.ModTime
		}
		path := filepath.Join(dir, filepath.FromSlash(header.Name))
		if header.FileInfo().IsDir() {
			must(t, os.MkdirAll(path, 0o700))
			continue
		}
		to, err := os.Create(path)
		must(t, err)
		_, err = io.Copy(to, files)
		must(t, errors.Join(err, to.Close()))
	}
}
