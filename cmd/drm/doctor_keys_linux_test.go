package main

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cmd/drm/internal/diagnose"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

// putKeys writes an empty spec to each of the whole etcd keys.
func (d *testCLI) putKeys(keys ...string) {
	d.t.Helper()
	for _, key := range keys {
		if _, err := d.etcd.Put(d.t.Context(), key, "{}"); err != nil {
			d.t.Fatal(err)
		}
	}
}

// putNode registers a node of the kinds below prefix.
func (d *testCLI) putNode(prefix string, kinds ...string) {
	d.t.Helper()
	value := `{"kinds":["` + strings.Join(kinds, `","`) + `"],"weight":100,"planners":[2],"reads":["trigger/1"],"ttl":"8s","term":1}`
	if _, err := d.etcd.Put(d.t.Context(), prefix+"nodes/a", value); err != nil {
		d.t.Fatal(err)
	}
}

// expectKeyFindings runs drm doctor, and compares the findings of the check "keys", each as "STATE: FOUND; REMEDY".
func (d *testCLI) expectKeyFindings(want []string, args ...string) {
	d.t.Helper()
	code, stdout, stderr := callDRM(d.env, append([]string{"doctor", "-o", "json"}, args...)...)
	var found []struct{ Check, State, Says, Remedy string }
	if err := json.Unmarshal([]byte(stdout), &found); err != nil {
		d.t.Fatalf("code %d, %v: %s%s", code, err, stdout, stderr)
	}
	var got []string
	for _, f := range found {
		if f.Check == "keys" {
			got = append(got, f.State+": "+f.Says+"; "+f.Remedy)
		}
	}
	if !slices.Equal(got, want) {
		d.t.Errorf("the findings about keys are %q, want %q", got, want)
	}
}

func describeMisplaced(wrong, right string) []string {
	return []string{"warning: " + wrong + " is not the key of a resource, so no node runs it; put the spec at " + right +
		", and delete the wrong key"}
}

func TestDoctorNamesKeysThatNearlyAreResources(t *testing.T) {
	t.Parallel()
	d := newTestCLI(t)
	d.putNode("/drm/", "websocket", "redis")
	for right, wrongKeys := range map[string]string{
		"/drm/resources/websocket/x": `/drm/websocket/x /drm/resource/websocket/x /drm/ressources/websocket/x
			/drm/Resources/websocket/x drm/resources/websocket/x //drm/resources/websocket/x /resources/websocket/x
			/drm//resources/websocket/x /drm//websocket/x /drm/resources//websocket/x /drm/resources/websocket/x/`,
		"/drm/resources/redis/x":      "/drm/redis/x",
		"/drm/resources/KIND/x":       "/drm/resources/x",
		"/drm/resources/websocket/ID": "/drm/resources/websocket /drm/websocket/",
	} {
		for wrong := range strings.FieldsSeq(wrongKeys) {
			d.putKeys(wrong)
			d.expectKeyFindings(describeMisplaced(wrong, right))
			if _, err := d.etcd.Delete(t.Context(), wrong); err != nil {
				t.Fatal(err)
			}
		}
	}

	for i := range 200 {
		d.putKeys(fmt.Sprint("/drm/websocket/", i))
	}
	d.expectRun("", int(diagnose.Warning), "misplaced: at least 95 more keys", "doctor", "-o", "json")
}

// Specs below the default prefix are misplaced, unless they belong to a cluster there.
func TestDoctorNamesKeysBelowTheDefaultPrefix(t *testing.T) {
	t.Parallel()
	d := newTestCLI(t)
	d.putNode("/prod/", "websocket")
	d.putKeys("/drm/resources/websocket/x")
	want := describeMisplaced("/drm/resources/websocket/x", "/prod/resources/websocket/x")
	d.expectKeyFindings(want, "--prefix", "/prod/")
	d.putKeys("/drm/used")
	d.expectKeyFindings(nil, "--prefix", "/prod/")
}

func TestDoctorNamesNoKeysThatHaveAnOwner(t *testing.T) {
	t.Parallel()
	d := newTestCLI(t)
	own := strings.Fields(`applied/websocket/x asks/websocket/x/restart cordons/b runs/a schedules/x schedules-once/x
		schedules-processes/x/1 state/websocket/x/cursor status/websocket/x status-notices/websocket/x
		status-reports/websocket/x taken/x tokens/x topics/websocket/x trials/a turns/x/1 used`)
	kinds := []string{"websocket", "redis"}
	for _, path := range own {
		dir, _, _ := strings.Cut(path, "/")
		kinds = append(kinds, dir) // a custom kind may have any name
		d.putKeys("/drm/" + path)
	}
	d.putNode("/drm/", kinds...)
	for _, nested := range []string{"/drm/staging/", "/drm/websocket/", "/drm/redis/", "/drm/Resources/"} {
		for _, path := range slices.Concat(own, []string{"nodes/a", "claims/websocket/x", "resources/websocket/x"}) {
			d.putKeys(nested + path)
		}
	}
	d.putKeys("/resources/images/logo")   // of another application
	d.putKeys("/drm/websocket/put-again") // corrected, although not deleted
	d.put("resources/websocket/put-again", `{"paused":true}`)
	d.expectKeyFindings(nil)
}

// A user who may read only the cluster's prefix gets the findings there, and none about the keys that etcd withholds.
func TestDoctorSearchesOnlyPermittedKeys(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t, "--bcrypt-cost=4")
	d := &testCLI{t: t, etcd: etcdtest.Client(t, etcd.Endpoints()), env: etcdEnv(etcd.Endpoint)}
	d.putNode("/drm/", "websocket")
	d.putKeys("/drm/websocket/x", "drm/resources/websocket/y")
	enableViewer(t, d.etcd)
	d.expectKeyFindings(describeMisplaced("/drm/websocket/x", "/drm/resources/websocket/x"), "--user", "eve:pass")
}
