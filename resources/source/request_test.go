package source

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestRequestHasPlaceholders(t *testing.T) {
	rig, s := newRig(t), serve(t, "")
	s.setHandler(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		at := r.URL.Query().Get("at")
		if got, want := r.Header.Get("Proof")+" "+string(body), "SESAME "+at+` {"at":`+at+`}`; got != want || strings.Trim(at, "0123456789") != "" {
			t.Errorf("got the header and body %s; want %s, with a time", got, want)
		}
		fmt.Fprint(w, list("2026-12-01=a"))
	})
	s.URL += "/?at=${time.UnixNano()}"
	rig.startSource("s", s.spec(t, `, "method": "POST", "secrets": {"key": "sesame"}, "id": "date(data.id).Unix()",
		"headers": {"Proof": "${upper(secret.key)} ${time.UnixNano()}"}, "body": "{\"at\":${time.UnixNano()}}"`)).pollOnce(t)
	if got := rig.listResources(); !strings.Contains(got, "1796083200") {
		t.Errorf("there is %q; want the resource 1796083200", got)
	}
}
