//go:build linux && e2e

package integration

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/redistest"
)

// runningTail is a tail whose output goes to a file.
type runningTail struct {
	w   *world
	out *os.File
}

func (w *world) newTail() runningTail {
	out, err := os.Create(filepath.Join(w.t.TempDir(), "tail"))
	w.must(err)
	w.t.Cleanup(func() { out.Close() })
	return runningTail{w, out}
}

// startTail runs drm tail until the test ends.
func (w *world) startTail(args ...string) (runningTail, *exec.Cmd) {
	tail := w.newTail()
	cmd := exec.CommandContext(w.t.Context(), locateDrm(), append([]string{"tail", "--endpoints", strings.Join(w.Client.Endpoints(), ",")}, args...)...)
	cmd.Stdout, cmd.Stderr = tail.out, tail.out
	w.must(cmd.Start())
	w.t.Cleanup(func() { _ = cmd.Wait() })
	return tail, cmd
}

// startHTTPTail reads a tail from a node until the test ends.
func (w *world) startHTTPTail(n *fleet.Node, resource, token string) runningTail {
	tail := w.newTail()
	request, err := http.NewRequestWithContext(w.t.Context(), http.MethodGet, "http://"+n.Address+"/v1/resources/"+resource+"/tail", nil)
	w.must(err)
	request.Header.Set("Authorization", "Bearer "+token)
	go func() {
		if response, err := http.DefaultClient.Do(request); err == nil {
			defer response.Body.Close()
			fmt.Fprintln(tail.out, response.Status)
			_, _ = io.Copy(tail.out, response.Body)
		}
	}()
	return tail
}

func (t runningTail) await(pattern string) {
	t.w.t.Helper()
	t.w.eventually("the tail shows "+pattern, func() (bool, string) {
		text, err := os.ReadFile(t.out.Name())
		t.w.must(err)
		return regexp.MustCompile("(?s)" + pattern).Match(text), string(text)
	})
}

// sendWhenConnected sends a message on websocket/r0 once the recorder reads from the holder's connection.
func (w *world) sendWhenConnected(holder *fleet.Node, message string) {
	w.t.Helper()
	w.eventually("a ping from "+holder.ID, func() (bool, string) {
		held := w.heldBy(holder.ID)
		return len(held) == 1 && held[0].Received > 0, fmt.Sprint(held)
	})
	w.rec.Send(message)
}

// The command and the API follow a feed when its worker is killed, and only for callers who may operate.
func TestTailDuringAWorkerKill(t *testing.T) {
	t.Parallel()
	const operator, reader, feed = "0123456789abcdef-o", "0123456789abcdef-r", "websocket/r0"
	access := filepath.Join(t.TempDir(), "access")
	if err := os.WriteFile(access, []byte("anonymous read\nnodes operate "+operator+"\ngrafana read "+reader), 0o600); err != nil {
		t.Fatal(err)
	}
	w := newPopulatedWorld(t, 2, 1, noExpiry, "--access-file", access)
	at := slices.IndexFunc(w.Nodes(), func(n *fleet.Node) bool { return len(w.heldBy(n.ID)) > 0 })
	victim, survivor := w.node(at), w.node(1-at)
	w.expectDrm(1, "operate", "tail", feed, "--token", reader)
	w.startHTTPTail(survivor, feed, reader).await("403 Forbidden")
	w.startHTTPTail(survivor, "websocket/other", operator).await("404 Not Found")

	command, _ := w.startTail(feed, "--token", operator)
	tails := []runningTail{command, w.startHTTPTail(survivor, feed, operator)}
	expect := func(pattern string) {
		t.Helper()
		for _, tail := range tails {
			tail.await(pattern)
		}
	}
	expect("attached to node " + victim.ID)
	w.sendWhenConnected(victim, "one\x1b[2J")
	expect(`one\\u001b\[2J`)
	victim.Worker.Kill()
	expect("attached to node " + survivor.ID)
	w.sendWhenConnected(survivor, "two")
	expect("two")
	w.expectDrm(0, "removed", "remove", feed)
	expect("the resource was removed")
}

func TestTailOfEachKind(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w, receiver, redis := newPopulatedWorld(t, 1, 0, noExpiry), newReceiver(t), redistest.Start(t)
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"up": true}`) }))
	t.Cleanup(provider.Close)
	for resource, c := range map[string]struct {
		spec, want string
		send       func()
	}{
		"webhook/shop": {fmt.Sprintf(`{"url":%q,"topics":["t"],"start":"oldest"}`, receiver.URL), `"subject":"e1","data":"42"`, func() { w.must(w.Put(w.ctx, "topics/t/e1", "42")) }},
		"http_poll/up": {fmt.Sprintf(`{"url":%q,"emit":"always","interval":"1s"}`, provider.URL), `"data":"\{`, func() {}},
		"redis/jobs":   {fmt.Sprintf(`{"url":%q,"mode":"list","list":{"key":"jobs"}}`, redis.URL()), `"subject":"jobs","data_base64":"/w=="`, func() { redis.Do("LPUSH", "jobs", "\xff") }},
	} {
		w.expectDrm(0, "is put", "put", resource, c.spec)
		tail, cmd := w.startTail(resource, "-o", "json", "--limit", "1")
		tail.await("attached")
		c.send()
		tail.await(c.want)
		w.must(cmd.Wait())
	}
	w.expectDrm(1, "resources of kind trim have no messages", "tail", "trim/topics")
}

func TestLastMessageAndRestart(t *testing.T) {
	t.Parallel()
	const feed = "websocket/r0"
	w := newPopulatedWorld(t, 1, 1, noExpiry, "--resource-metrics", "websocket/r*")
	shows := func(pattern string, args ...string) {
		t.Helper()
		w.eventually(fmt.Sprint(args, " shows ", pattern), func() (bool, string) {
			output, _ := w.runDrm(args...)
			return regexp.MustCompile(pattern).MatchString(output), output
		})
	}
	shows(`running +none`, "get")
	w.sendWhenConnected(w.node(0), "hello")
	shows(`running +\w+ ago`, "get")
	shows(`"last_message": "2`, "get", feed, "-o", "json")
	shows(feed+` .* \w+ ago`, "top")
	shows(`LAST-MESSAGE\n.* \w+ ago`, "describe", feed)
	metrics, err := w.node(0).Metrics(w.ctx)
	w.must(err)
	if got := metrics[`drm_resource_messages_total{kind="websocket",resource="r0"}`]; got != 1 {
		t.Errorf("the feed's own metric counts %v messages", got)
	}
	w.must(w.node(0).Worker.Stop(w.ctx))
	shows(`running +unknown`, "get")
	w.node(0).Worker.Cont()

	awaitConnections := func(n int) {
		t.Helper()
		w.eventually(fmt.Sprint("connection ", n), func() (bool, string) {
			all := w.rec.Record().Of("r0")
			return len(all) == n, fmt.Sprint(all)
		})
	}
	w.expectDrm(0, feed+" is restarted on n1 under epoch", "restart", feed)
	awaitConnections(2)
	status, answer := w.post(w.node(0), "/v1/resources/"+feed+"/restart", "")
	awaitConnections(3)
	if epoch := w.rec.Record().Of("r0")[2].Epoch; status != http.StatusOK || !strings.Contains(answer, fmt.Sprintf(`"epoch": "%d"`, epoch)) {
		t.Errorf("the new connection has epoch %d; the API answered %d %s", epoch, status, answer)
	}
	w.awaitDeleted("asks/" + feed + "/restart")
	w.expectDrm(1, "did you mean "+feed, "restart", "websocket/r00", feed)
	awaitConnections(4) // the first argument's failure doesn't skip the second
	w.expectDrm(0, "paused", "pause", feed)
	w.awaitDeleted("claims/" + feed)
	if status, answer := w.post(w.node(0), "/v1/resources/"+feed+"/restart", ""); status != http.StatusConflict {
		t.Errorf("restart of a paused resource: %d %s", status, answer)
	}
}
