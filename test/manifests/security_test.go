package manifests

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"testing"
)

// Every pod meets the Pod Security Standard "restricted". A field that is not listed here may be restricted too, so
// check it against the standard before you add it.
func TestPodsAreRestricted(t *testing.T) {
	forEachVariant(t, func(t *testing.T, dir string) {
		specs := map[string]any{}
		for id, p := range podsOf(render(t, dir)) {
			specs[id] = p.spec
		}
		for _, file := range []string{"restore/download.yaml", "restore/member.yaml"} {
			for id, o := range read(t, dir, file) {
				specs[id] = get(o, "spec")
			}
		}
		for id, spec := range specs {
			checkFields(t, id, spec, "automountServiceAccountToken", "containers", "enableServiceLinks", "initContainers", "restartPolicy",
				"securityContext", "terminationGracePeriodSeconds", "topologySpreadConstraints", "volumes")
			checkFields(t, id, get(spec, "securityContext"), "fsGroup", "runAsGroup", "runAsNonRoot", "runAsUser", "seccompProfile")
			for _, volume := range list(spec, "volumes") {
				checkFields(t, id, volume, "name", "configMap", "emptyDir", "persistentVolumeClaim", "projected", "secret")
			}
			for _, container := range slices.Concat(list(spec, "initContainers"), list(spec, "containers")) {
				checkContainer(t, id+" "+text(container, "name"), spec, container)
			}
		}
	})
}

func checkContainer(t *testing.T, id string, spec, container any) {
	t.Helper()
	checkFields(t, id, get(container, "securityContext"), "allowPrivilegeEscalation", "capabilities", "readOnlyRootFilesystem", "runAsNonRoot", "runAsUser")
	for _, port := range list(container, "ports") {
		checkFields(t, id, port, "name", "containerPort")
	}
	setting := func(field string) string {
		return cmp.Or(text(container, "securityContext."+field), text(spec, "securityContext."+field))
	}
	for field, want := range map[string]string{
		"allowPrivilegeEscalation": "false", "capabilities": fmt.Sprint(object{"drop": []string{"ALL"}}),
		"runAsNonRoot": "true", "seccompProfile.type": "RuntimeDefault",
	} {
		if got := setting(field); got != want {
			t.Errorf("%s: %s is %q, want %q", id, field, got, want)
		}
	}
	if setting("runAsUser") == "0" {
		t.Errorf("%s runs as root", id)
	}
}

// checkFields reports the fields of v that are not in allowed.
func checkFields(t *testing.T, id string, v any, allowed ...string) {
	t.Helper()
	fields, _ := v.(object)
	for field := range maps.Keys(fields) {
		if !slices.Contains(allowed, field) {
			t.Errorf("%s has the field %s, want only %v", id, field, allowed)
		}
	}
}

// A node whose API other pods can reach has an access file, and every node lets specs read their secrets.
func TestNodesHaveAccessAndSecretSettings(t *testing.T) {
	forEachVariant(t, func(t *testing.T, dir string) {
		for id, p := range podsOf(render(t, dir)) {
			if p.env("DRM_LISTEN") == "" {
				continue
			}
			if p.listeners()["7376"] != "" && p.env("DRM_ACCESS_FILE") == "" {
				t.Errorf("%s: other pods reach its API, which would refuse them all; want DRM_ACCESS_FILE", id)
			}
			if p.env("DRM_SECRET_DIR") == "" || p.env("DRM_SECRET_ENV") == "" {
				t.Errorf("%s: want DRM_SECRET_DIR and DRM_SECRET_ENV", id)
			}
		}
	})
}
