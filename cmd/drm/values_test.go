package main

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/drm-cluster/drm/lease"
)

func TestSpacesInLists(t *testing.T) {
	for _, cmd := range newRoot(process{}).Commands() {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			input := map[string]string{"list": " a=1, b=x y ,", "key=value": " a=1, b = x y ,"}[f.Value.Type()]
			if input != "" && (f.Value.Set(input) != nil || f.Value.String() != "a=1,b=x y") {
				t.Errorf("drm %s --%s %q is read as %q", cmd.Name(), f.Name, input, f.Value)
			}
			if strings.HasSuffix(f.Value.Type(), "Slice") || strings.HasPrefix(f.Value.Type(), "stringTo") {
				t.Errorf("drm %s --%s keeps spaces; use list or pairs", cmd.Name(), f.Name)
			}
		})
	}
	env := map[string]string{"ETCDCTL_ENDPOINTS": "a:1, b:2,", "ETCDCTL_INSECURE_TRANSPORT": "false"}
	cfg, err := lease.FromEnv(func(name string) (string, bool) { return env[name], true })
	if err != nil || strings.Join(cfg.Endpoints, ",") != "https://a:1,https://b:2" {
		t.Errorf("ETCDCTL_ENDPOINTS is read as %q: %v", cfg.Endpoints, err)
	}
}
