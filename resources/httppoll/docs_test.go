package httppoll

import (
	"strings"
	"testing"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
	"github.com/drm-cluster/drm/test/spectest"
)

// The page on this kind shows every field with its default, and every state.
func TestDocsShowTheDefaults(t *testing.T) {
	page := spectest.Read(t, Kind)
	spectest.ShowsDefaults(t, page, readSpec, `{"url": "https://api.example.com/releases", "tls": {"min_version": "1.2"}, "weight": 1}`)
	page.States(t, pull.StateReady, pull.StatePartial, pull.StateBehind, pull.StateThrottled, resources.StateAuthFailed, resources.StateBackingOff, resources.StateSinkBlocked,
		resources.StateWaiting, resources.StateConnecting, resources.StateConnected, resources.StateSilent)
}

// The cursor that the page shows for lists that begin with the newest goes by that, and stays where it is when nothing
// is new.
func TestDocsCursor(t *testing.T) {
	_, rest, _ := strings.Cut(spectest.Read(t, Kind).Text, "`page == 1 ?")
	rest, _, _ = strings.Cut(rest, "`")
	var extract resources.Expression[answer, any]
	if err := extract.UnmarshalText([]byte("page == 1 ?" + rest)); err != nil {
		t.Fatal(err)
	}
	for body, want := range map[string]any{`{"list": [{"id": 7}, {"id": 6}]}`: 7, `{"list": []}`: nil} {
		data, err := resources.ParseJSON([]byte(body))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := extract.Eval(answer{Data: data, Page: 1}); err != nil || got != want {
			t.Errorf("%s: %v, %v", body, got, err)
		}
	}
}
