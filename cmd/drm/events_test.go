package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

func TestPublish(t *testing.T) {
	etcd := etcdtest.Start(t)
	env := etcdEnv(etcd.Endpoint)
	file := t.TempDir() + "/data"
	if err := os.WriteFile(file, []byte("no JSON"), 0o600); err != nil {
		t.Fatal(err)
	}
	for i, args := range [][]string{
		{"orders", "--data", `{"n":1}`, "--id", "a", "--type", "order.paid"},
		{"orders", "--data", `{"n":1}`, "--id", "a", "--type", "order.paid"},
		{"orders", "--file", file, "--id", "b"},
		{"orders", "--data", `{"n":2}`, "--id", "a"},
		{"or ders", "--data", "1"},
		{"orders", "--id", "c"},
		{"orders", "--data", "1", "--file", file},
	} {
		code, stdout, stderr := callDRM(env, append([]string{"publish"}, args...)...)
		want, wantText := exitOK, []string{"a  ", "already published", "b  ", "another event", "topic", "--id requires", "not both"}[i]
		if i == 3 {
			want = exitError
		} else if i > 3 {
			want = exitUsage
		}
		if code != want || !strings.Contains(stdout+stderr, wantText) {
			t.Errorf("publish %s: code %d: %s%s; want %d and %q", args, code, stdout, stderr, want, wantText)
		}
	}
	const lines = 250
	var out bytes.Buffer
	input := io.MultiReader(strings.NewReader(strings.Repeat("{\"n\":1}\n\r\n", lines)), strings.NewReader(`"the last, without an end"`))
	code := run(process{env: env, stdin: input, stdout: &out, stderr: &out}, []string{"publish", "many", "-o", "json"})
	if n := strings.Count(out.String(), `"duplicate":false`); code != exitOK || n != lines+1 {
		t.Errorf("%d lines were published as %d events, code %d: %.300s", lines+1, n, code, out.String())
	}
	answer, err := etcdtest.Client(t, etcd.Endpoints()).Get(t.Context(), "/drm/topics/", clientv3.WithPrefix())
	if err != nil || answer.Count != lines+3 {
		t.Fatalf("%d events in etcd, %v; want %d", answer.Count, err, lines+3)
	}
	var b map[string]any
	if err := json.Unmarshal(answer.Kvs[len(answer.Kvs)-1].Value, &b); err != nil || b["data"] != "no JSON" {
		t.Errorf("b lies in etcd as %v, %v", b, err)
	}
	broken := process{env: env, stdin: failingReader{}, stdout: &out, stderr: &out}
	if code := run(broken, []string{"publish", "many"}); code != exitError {
		t.Errorf("with an input that breaks: code %d", code)
	}
}

// The same lines give the same events in any file encoding. An invalid line is reported and does not stop the others.
func TestPublishLinesAsSaved(t *testing.T) {
	t.Parallel()
	env := etcdEnv(etcdtest.Start(t).Endpoint)
	long := strings.Repeat("x", eventlog.MaxBytes)
	for topic, c := range map[string]struct {
		input, wantText string
		published       int
	}{
		"indented": {"{\n  \"n\": 1\n}\n{\n  \"n\": 1\n}\n", "", 2},
		"cut":      {"{\n  \"n\": 1\n}\n{\n  \"n\": 1\n", "begins in line 4", 1},
		"cr":       {"{\"n\":1}\r{\"n\":1}\r\n{\"n\":1}\r", "", 3},
		"first":    {"{\"n\":\n{\"n\":1}\n{\"n\":1}\n", "line 1 is not valid JSON", 2},
		"middle":   {"{\"n\":1}\n{\"n\":1\n{\"n\":1}\n", "line 2 is not valid JSON", 2},
		"last":     {"{\"n\":1}\n{\"n\":1}\n{\"n", "1 event not published, and 2 published", 2},
		"headless": {"n\":1}\n{\"n\":1}\n", "line 1 is not valid JSON", 1},
		"noise":    {"{\"n\":1}\nKilled\n{\"n\":1}\n", "line 2 is not valid JSON", 2},
		"marked":   {"\ufeff{\"n\":1}\r\n{\"n\":1}\r\n", "", 2},
		"utf16":    {"\xff\xfe{\x00\"\x00n\x00\"\x00:\x001\x00}\x00\r\x00\n\x00", "", 1},
		"long":     {"{\"n\":1}\n" + long + "x\n{\"n\":1}\n", "line 2 has more than 1433600 bytes", 2},
		"a-bit":    {"{\"n\":1}\n\"" + long[7:] + "\"\n{\"n\":1}\n", "line 2: ", 2},
		"windows":  {"{\"n\":1}\nM\xfcnchen\n{\"n\":1}\n", "line 2 is not valid UTF-8", 2},
	} {
		var out, errs bytes.Buffer
		code := run(process{env: env, stdin: strings.NewReader(c.input), stdout: &out, stderr: &errs}, []string{"publish", topic})
		if n := strings.Count(out.String(), "\n"); n != c.published || (code == exitOK) != (c.wantText == "") || !strings.Contains(errs.String(), c.wantText) {
			t.Errorf("%s: code %d, %d published: %s", topic, code, n, errs.String())
		}
		if _, stdout, _ := callDRM(env, "events", topic); strings.Count(stdout, `  {"n":1}`) != c.published {
			t.Errorf("%s: published were\n%s", topic, stdout)
		}
	}
}

// Text may contain lines of JSON, and lines that begin with a bracket.
func TestPublishReadsText(t *testing.T) {
	const input = "[info] got {\"n\":1}\n{\"n\":1}\n[1] done\n2\n}\nthe end"
	lines := make(chan text.Line, maxBatchLines)
	readLines(t.Context(), strings.NewReader(input), lines)
	for want := range strings.SplitSeq(input, "\n") {
		if got := <-lines; got.Err != nil || string(got.Text) != want {
			t.Errorf("got %q, %v; want %q", got.Text, got.Err, want)
		}
	}
}

func TestEvents(t *testing.T) {
	env := etcdEnv(etcdtest.Start(t).Endpoint)
	long := `{"text":"` + strings.Repeat("x", 100) + `"}`
	for _, args := range [][]string{{"--data", long, "--id", "a", "--type", "order.paid"}, {"--data", "2", "--id", "b"}, {"--data", "3", "--id", "c"}} {
		if code, stdout, stderr := callDRM(env, append([]string{"publish", "orders"}, args...)...); code != exitOK {
			t.Fatalf("publish %s: code %d: %s%s", args, code, stdout, stderr)
		}
	}
	for args, wantText := range map[string][]string{
		"orders":                            {"POSITION", "/orders/a", `order.paid  {"text":"xxx`, "xx…\n", "/orders/c"},
		"orders --limit 2 --after 0":        {"/orders/b", "there are more events; list them with --after "},
		"orders --limit 1 -o json":          {`"id": "c"`, `"data": 3`},
		"nothing":                           {"POSITION"},
		"nothing -o json":                   {"[]"},
		"orders --limit 0":                  {"/orders/a", "/orders/c"},
		"orders --limit all -o yaml":        {"---\n- id: a\n", "- id: c\n"},
		"orders --after x":                  {"write it as a position"},
		"or/ders":                           {"its topic is"},
		"orders --after 1000000000 -o json": {"[]"},
	} {
		want := exitOK
		if strings.Contains(args, "after x") || strings.Contains(args, "/") {
			want = exitUsage
		}
		code, stdout, stderr := callDRM(env, append([]string{"events"}, strings.Fields(args)...)...)
		for _, say := range wantText {
			if code != want || !strings.Contains(stdout+stderr, say) {
				t.Errorf("events %s: code %d: %s%s; want %d and %q", args, code, stdout, stderr, want, say)
			}
		}
	}
}

type failingReader struct{}

func (failingReader) Read([]byte) (int, error) { return 0, errors.New("broken") }
