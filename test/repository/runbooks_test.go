package repository

import (
	"os"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

func TestEachAlertLinksToItsRunbook(t *testing.T) {
	const page = "docs/reference/runbooks.md"
	text, err := os.ReadFile("deploy/prometheus/rules.yml")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert       string
				Annotations map[string]string
			}
		}
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	headings, alerts := readAnchors(t, page), 0
	for _, group := range file.Groups {
		for _, rule := range group.Rules {
			alerts++
			anchor := strings.ToLower(rule.Alert)
			if got, want := rule.Annotations["runbook_url"], "https://github.com/drm-cluster/drm/blob/main/"+page+"#"+anchor; got != want {
				t.Errorf("%s has the runbook_url %q, want %s", rule.Alert, got, want)
			}
			if !strings.Contains(headings, "\n"+anchor+"\n") {
				t.Errorf("%s has no section for %s", page, rule.Alert)
			}
		}
	}
	if runbooks := strings.Count(headings, "\ndrm"); runbooks != alerts {
		t.Errorf("%d runbooks for %d alerts", runbooks, alerts)
	}
}
