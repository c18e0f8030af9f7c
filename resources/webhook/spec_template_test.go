package webhook

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/logintest"
	"github.com/drm-cluster/drm/resources/internal/egress"
)

// senderWithLogin returns a sender whose spec has the auth of logintest.
func senderWithLogin(t *testing.T, to, fields string) *sender {
	t.Helper()
	s, err := parseSpec([]byte(`{"url": "` + to + `", "topics": ["t"]` + logintest.Start(t) + fields + `}`))
	if err != nil {
		t.Fatal(err)
	}
	return openSender(t, s, &egress.Guard{AllowLoopback: true})
}

func TestEveryRequestHasTheCurrentToken(t *testing.T) {
	rec := newReceiver(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(headerAllowedOrigin, "*")
		if r.URL.RawQuery != "t=session-2" || r.Header.Get("Proof") != "session-2 "+r.RequestURI || r.Header["Authorization"] != nil {
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	s := senderWithLogin(t, rec.URL+"/in?t=${token}", `, "headers": {"Proof": "${token} ${request.target}"},
		"validate": "options", "in_doubt": "probe", "probe": {"url": "`+rec.URL+`/has/{id}?t=${token}"}`)
	s.try(t.Context()).expect(t, delivered, "")
	if _, err := s.validate(t.Context(), 1); err != nil {
		t.Errorf("the validation fails: %v", err)
	}
	if _, err := s.probe(t.Context(), orderEvent(), 1); err != nil {
		t.Errorf("the probe fails: %v", err)
	}
}

func TestSignedURLStaysOutOfTheOutcome(t *testing.T) {
	rec := newReceiver(t, func(w http.ResponseWriter, r *http.Request) { http.Error(w, r.RequestURI, http.StatusGone) })
	begin := time.Now()
	o := senderWithLogin(t, rec.URL+"/${token}?at=${request.time}&s=${sha256(secret.k, 'hex')[:10]}",
		`, "secrets": {"k": "sesame"}, "headers": {"Made": "${time.Unix()}"}`).try(t.Context())
	r, _ := rec.last(t)
	if at, _ := time.Parse(time.RFC3339, r.FormValue("at")); at.Before(begin) || r.Header.Get("Made") != fmt.Sprint(orderEvent().Time.Unix()) {
		t.Errorf("request.time is %s and time is %s; want the present and the event's", at, r.Header.Get("Made"))
	}
	if shown := o.err.Error() + o.body; strings.Contains(shown, "session-1") || strings.Contains(shown, r.FormValue("s")) {
		t.Errorf("the outcome shows %q; want the token and the signature masked", shown)
	}
	if o.directive != directiveDisable {
		t.Errorf("the directive is %d; want a 410 to disable a webhook whose url names no event", o.directive)
	}
}

func TestOnlyItsOwnFaultMakesAnEventUnsendable(t *testing.T) {
	rec := newReceiver(t, respondStatus(http.StatusOK))
	for source, want := range map[string]effect{
		"${secret:unset}": notSent, "${sha256(secret.unset + id)}": notSent, "${fromJSON(secret.k).a}": notSent,
		"${sha256(secret.k + data.missing)}": unsendable, "${data.missing}": unsendable,
	} {
		const defined = `, "secrets": {"k": "sesame", "unset": {"from_env": "UNSET_IN_THIS_TEST"}}`
		senderTo(t, rec.URL+"/?a="+source, defined+`, "headers": {"A": "${id}"}`).try(t.Context()).expect(t, want, "fill in")
		senderTo(t, rec.URL, defined+`, "headers": {"A": "`+source+`"}`).try(t.Context()).expect(t, want, "fill in")
	}
}
