package source

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/logintest"
)

func TestEndedSessionIsRenewed(t *testing.T) {
	rig, s := newRig(t), serve(t, "")
	s.setHandler(func(w http.ResponseWriter, r *http.Request) {
		switch r.FormValue("t") {
		case "session-1":
			w.WriteHeader(http.StatusUnauthorized)
		case "session-3":
			fmt.Fprint(w, list("a=a"))
		default:
			fmt.Fprint(w, `{"error": "log in again"}`)
		}
	})
	rc := rig.startSource("s", `{"url": "`+s.URL+`/?t=${token}", "kind": "websocket"`+logintest.Start(t)+`}`)
	rc.pollOnce(t)
	rc.pollOnce(t)
	rig.expect("after two logins more", "a=a", "s", "")
}
