package main

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/spectest"
	"github.com/drm-cluster/drm/kinds"
)

// canary is a realistic secret. It must be visible only to clients that can read the specs in etcd.
const canary = "Cn4RyK9x2Lq7Vw3Tz8Bd"

// A secret in any field of any kind appears in no log, HTTP response, metric, command output or status record.
func TestNoOutputShowsASecret(t *testing.T) {
	t.Parallel()
	closed := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(closed.Close)
	specs := specsWithSecrets(t, strings.TrimPrefix(closed.URL, "http://"), long.Count(8, 1))
	s := newTestCluster(t)
	for _, key := range slices.Sorted(maps.Keys(specs)) {
		if err := s.Put(s.ctx, "resources/"+key, specs[key]); err != nil {
			t.Fatal(err)
		}
	}
	s.start("a --label=drm.receive=true") // so that specs with that sink are placed too
	for waits := s.unsettledResources(); len(waits) > 0; waits = s.unsettledResources() {
		if s.ctx.Err() != nil {
			t.Fatalf("still to come: %.2000s", waits)
		}
	}
	// Give the webhooks an event to deliver.
	if err := s.Put(s.ctx, "topics/orders/o-1", `{"n": 1}`); err != nil {
		t.Fatal(err)
	}
	for !strings.Contains(s.Nodes()[0].Log(), "answered 404 Not Found") {
		if s.ctx.Err() != nil {
			t.Fatalf("no webhook was called:\n%s", s.Nodes()[0].Tail())
		}
	}
	output := s.collectOutputs(specs)
	for _, where := range slices.Sorted(maps.Keys(output)) {
		if output[where] == "" {
			t.Errorf("%s says nothing", where)
		}
		if at := strings.Index(output[where], canary); at >= 0 {
			t.Errorf("%s shows it: …%s…", where, output[where][max(at-250, 0):min(at+60, len(output[where]))])
		}
	}
	t.Logf("%d specs, %d places looked at", len(specs), len(output))
}

// specsWithSecrets returns specs by key, each with the canary in a different place. It uses every nth place.
// The specs come from spectest, and other tests check that they cover every field of every kind and sink.
func specsWithSecrets(t *testing.T, here string, n int) map[string]string {
	t.Helper()
	_, port, _ := strings.Cut(here, ":")
	specs := map[string]string{}
	for _, kind := range kinds.Names() {
		for i, example := range examplesOf(t, spectest.Read(t, kind), here, port) {
			for place, spec := range plantCanary(example) {
				specs[fmt.Sprintf("%s/e%d.%s", kind, i, place)] = spec
			}
		}
	}
	feed := func(field string, value any) map[string]any {
		network := map[string]any{"allow_http": true, "ports": []string{port}}
		return map[string]any{"url": "ws://" + here + "/", "network": network, field: value}
	}
	for i, sink := range examplesOf(t, spectest.ReadSinks(t), here, port) {
		for place, spec := range plantCanary(feed("sink", sink)) {
			specs[fmt.Sprintf("websocket/s%d.%s", i, place)] = spec
		}
	}
	for i, auth := range []map[string]string{
		{"type": "basic", "username": canary, "password": canary},
		{"type": "bearer", "token": canary},
		{"type": "api_key", "header": "X-Key", "value": canary},
		{
			"type": "oauth2_client_credentials", "token_url": "http://" + here + "/" + canary,
			"client_id": "shop", "client_secret": canary,
		},
	} {
		raw, err := json.Marshal(feed("auth", auth))
		if err != nil {
			t.Fatal(err)
		}
		specs[fmt.Sprintf("websocket/auth%d", i)] = string(raw)
	}
	for i, key := range slices.Sorted(maps.Keys(specs)) {
		// Notices are published to notify.topic, which makes that name part of keys and of delivery reports.
		if i%n > 0 || strings.Contains(key, ".notify.topic") {
			delete(specs, key)
		}
	}
	return specs
}

// unsettledResources returns the resources whose outcome is not known yet.
func (s *testCluster) unsettledResources() (waits []string) {
	s.t.Helper()
	var all []struct{ Kind, ID, State string }
	_, out, errs := callDRM(s.env, "get", "-o", "json")
	if err := json.Unmarshal([]byte(out), &all); err != nil {
		s.t.Fatalf("drm get: %v: %s", err, errs)
	}
	for _, r := range all {
		idle := r.State == "held" && (r.Kind == "webhook" || r.Kind == "trim")
		if (r.State == "pending" || r.State == "held" || r.State == "connecting") && !idle {
			waits = append(waits, r.Kind+"/"+r.ID+" "+r.State)
		}
	}
	return waits
}

// collectOutputs returns all output about the resources, other than their specs in etcd, keyed by its source.
func (s *testCluster) collectOutputs(specs map[string]string) map[string]string {
	s.t.Helper()
	output := map[string]string{"the log": s.Nodes()[0].Log()}
	command := func(env []string, args ...string) {
		_, out, errs := callDRM(env, args...)
		output["drm "+strings.Join(args[:min(len(args), 3)], " ")] = out + errs
	}
	get := func(path string) { output["GET "+path] = bodyOf(s.t, "http://"+s.Nodes()[0].Address+path) }

	command(s.env, "get")
	command(s.env, "get", "-o", "json")
	for _, path := range []string{"/v1/cluster", "/v1/resources?limit=5000", "/metrics"} {
		get(path)
	}
	validate, dir := []string{"validate"}, s.t.TempDir()
	for i, key := range slices.Sorted(maps.Keys(specs)) {
		get("/v1/resources/" + key)
		file := filepath.Join(dir, strings.Replace(key, "/", "-", 1)) // the kind is taken from the name up to the hyphen
		if err := os.WriteFile(file, []byte(specs[key]), 0o600); err != nil {
			s.t.Fatal(err)
		}
		validate = append(validate, file)
		if i%100 > 0 {
			continue // the remaining commands are slow, and their output is alike for all specs
		}
		command(s.env, "explain", key)
		if strings.HasPrefix(key, "webhook/") {
			command(s.env, "deliveries", key)
		}
	}
	command(nil, validate...)
	notes, err := s.etcd.Get(s.ctx, "/drm/status/", clientv3.WithPrefix())
	if err != nil {
		s.t.Fatal(err)
	}
	for _, note := range notes.Kvs {
		output["etcd "+string(note.Key)] = string(note.Value)
	}
	return output
}

func bodyOf(t *testing.T, url string) string {
	t.Helper()
	answer, err := http.Get(url) //nolint:noctx // on this machine
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(body)
}

var urlAuthority = regexp.MustCompile(`([a-z]+)://([a-z]+@)?[^"/?,]+`)

// examplesOf returns the JSON objects on a manual page, with every server address replaced by a local one.
func examplesOf(t *testing.T, page spectest.Page, here, port string) (all []any) {
	t.Helper()
	for _, shown := range page.Examples {
		plain := strings.NewReplacer("https://", "http://", "wss://", "ws://", "rediss://", "redis://",
			`"allow_http": false`, `"allow_http": true`, `"ports": []`, `"ports": [`+port+`]`).Replace(shown)
		var example map[string]any
		if json.Unmarshal([]byte(urlAuthority.ReplaceAllString(plain, "${1}://${2}"+here)), &example) == nil {
			all = append(all, example)
		}
	}
	if len(all) == 0 {
		t.Fatalf("there is no example in %s", page.Text)
	}
	return all
}

// plantCanary returns JSON copies of value, each with the canary in one place, keyed by that place.
func plantCanary(value any) map[string]string {
	all := map[string]string{}
	var walk func(place string, at any, set func(any))
	plant := func(place string, set func(any), was any, secrets ...any) {
		for i, secret := range secrets {
			set(secret)
			raw, err := json.Marshal(value)
			if err == nil {
				all[fmt.Sprintf("%s.%d", place, i)] = string(raw)
			}
		}
		set(was)
	}
	walk = func(place string, at any, set func(any)) {
		switch at := at.(type) {
		case string:
			if strings.Contains(at, "://") {
				plant(place, set, at, at+"/services/"+canary+"/in?token="+canary, strings.Replace(at, "://", "://"+canary+"@", 1))
				return
			}
			plant(place, set, at, canary, `data == "`+canary+`"`, `{"op": "login", "args": ["`+canary+`"]}`)
		case []any:
			if len(at) == 0 {
				plant(place, set, at, []any{canary}, []any{map[string]any{"secret": canary}})
			}
			for i, one := range at {
				walk(fmt.Sprintf("%s.%d", place, i), one, func(v any) { at[i] = v })
			}
		case map[string]any:
			if len(at) == 0 {
				plant(place, set, at, map[string]any{"X-Canary": canary})
			}
			for _, name := range slices.Sorted(maps.Keys(at)) {
				if name == "requires" || name == "prefers" {
					continue // labels are not secret: they are reported when no node has them
				}
				walk(strings.TrimPrefix(place+"."+name, "."), at[name], func(v any) { at[name] = v })
			}
		}
	}
	walk("", value, func(any) {})
	return all
}
