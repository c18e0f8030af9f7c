package httppoll

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// sign returns the signature that the secret "sesame" gives text.
func sign(text string) string {
	mac := hmac.New(sha256.New, []byte("sesame"))
	mac.Write([]byte(text))
	return hex.EncodeToString(mac.Sum(nil))
}

// respondWithTwoPages serves the items 1 and 2, and names the second page in each of the usual ways.
func respondWithTwoPages(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Get("after")+r.Header.Get("After") != "" {
		fmt.Fprint(w, `{"list": [2]}`)
		return
	}
	w.Header().Set("Link", `</l?after=a+b>; rel="next"`)
	fmt.Fprint(w, `{"list": [1], "next": "a b"}`)
}

const (
	listFields   = `, "emit": "items", "items": "data.list", "id": "data", "secrets": {"key": "sesame"}`
	pagesByToken = `, "pagination": {"type": "cursor", "next": "data.next", "param": "after"}`
)

// Each page has a later time than the one before, the same in all its parts, and a signature of what is really sent.
func TestEachPageIsSigned(t *testing.T) {
	rig := newRig(t)
	for name, pages := range map[string]string{"token": pagesByToken, "link": `, "pagination": {"type": "link"}`} {
		nonces := make(chan int64, 2)
		s := serve(t, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			nonce, _ := strconv.ParseInt(r.Header.Get("Nonce"), 10, 64)
			if want := fmt.Sprintf("nonce=%d&sum=1%%2B1", nonce); string(body) != want || r.Header.Get("Sign") != sign("POST"+r.RequestURI+want) {
				t.Errorf("%s: %s has the body %s and the headers %v; want %s and its signature", name, r.RequestURI, body, r.Header, want)
			}
			nonces <- nonce
			respondWithTwoPages(w, r)
		})
		rig.expectPoll(rig.startPoller(name, s.spec(t, listFields+pages+`, "method": "POST", "body": "nonce=${time.UnixNano()}&sum=${'1+1'}", "headers": {
			"content-type": "application/x-www-form-urlencoded", "Nonce": "${time.UnixNano()}",
			"Sign": "${hmac_sha256(secret.key, request.method + request.target + request.body, 'hex')}"}`)), "1 2")
		close(nonces)
		if first, second := <-nonces, <-nonces; second <= first {
			t.Errorf("%s: the nonce did not increase: %d, then %d", name, first, second)
		}
	}
}

// A request that has waited is signed with the time at which it is sent.
func TestSignatureIsFresh(t *testing.T) {
	rig, before := newRig(t), time.Now().Unix()
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		at, _ := strconv.ParseInt(r.FormValue("at"), 10, 64)
		fmt.Fprint(w, at >= before && r.FormValue("sign") == sign(r.FormValue("at")))
	})
	h := rig.startPoller("a", s.spec(t, `, "secrets": {"key": "sesame"}, "cursor": {"param": "from", "extract": "time.Unix()"},
		"query": {"at": "${time.Unix()}", "sign": "${hmac_sha256(secret.key, string(time.Unix()), 'hex')}"}`))
	if _, err := h.poll(time.Now().Add(-time.Hour)); err != nil {
		t.Fatal(err)
	}
	if sent := s.lastRequest().URL.Query().Get("at"); h.store.record.Cursor != sent {
		t.Errorf("the cursor is %s; want the time of the request, %s", h.store.record.Cursor, sent)
	}
	rig.expectPoll(h, "true") // of the first poll: another signature is no reason to deliver the body again
}

// All pages of a poll have one window, and the next poll's begins where that one ends.
func TestTimeWindowsAdjoin(t *testing.T) {
	const window = `, "query": {"from": "${cursor}", "to": "${%s}", "key": "${secret.key}"}, "cursor": {"initial": "0", "extract": "%s"}`
	const signed = `, "headers": {"Nonce": "${time}"}`
	expectAdjoiningWindows(t, fmt.Sprintf(window, "time", "time"))
	expectAdjoiningWindows(t, fmt.Sprintf(window, "poll_time", "poll_time")+signed)
	expectAdjoiningWindows(t, fmt.Sprintf(window, "poll_time", "time")+signed)

	_, err := readSpec([]byte(`{"url": "https://a.example/?from=${cursor == '' ? time.Unix() - 60 : cursor}", "cursor": {"extract": "time.Unix()"},
		"pagination": {"type": "page", "param": "p"}` + listFields + signed + `}`))
	if err == nil || !strings.Contains(err.Error(), "write poll_time") {
		t.Errorf("a start that moves with each page: got %v; want a refusal that names poll_time", err)
	}
}

func expectAdjoiningWindows(t *testing.T, fields string) {
	t.Helper()
	rig, s := newRig(t), serve(t, respondWithTwoPages)
	h := rig.startPoller("a", s.spec(t, listFields+pagesByToken+fields))
	rig.expectPoll(h, "1 2")
	rig.expectPoll(h, "")
	var got []string
	for _, target := range s.queries() {
		u, _ := url.Parse(target)
		got = append(got, u.Query().Get("from"), u.Query().Get("to"))
	}
	a, b := got[1], got[len(got)-1]
	if _, err := time.Parse(time.RFC3339, a); err != nil || a == b || !slices.Equal(got, []string{"0", a, "0", a, a, b, a, b}) {
		t.Errorf("the windows are %q; want two that adjoin, each twice", got)
	}
}

func TestCursorInPathAndTokenInHeader(t *testing.T) {
	rig, s := newRig(t), serve(t, respondWithTwoPages)
	s.URL += "/${cursor}"
	h := rig.startPoller("a", s.spec(t, listFields+`, "headers": {"After": "${next}"},
		"pagination": {"type": "cursor", "next": "data.next"}, "cursor": {"initial": "a/b", "extract": "date('2026-12-01').Month()"}`))
	rig.expectPoll(h, "1 2")
	rig.expectPoll(h, "")
	if got, want := s.queries(), []string{"/a%2Fb/l", "/a%2Fb/l", "/12/l", "/12/l"}; !slices.Equal(got, want) {
		t.Errorf("requested %q; want %q", got, want)
	}
}

// The validators of one cursor say nothing about the data after the next one.
func TestCursorInHeaderClearsValidators(t *testing.T) {
	rig := newRig(t)
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"same"`)
		if r.Header.Get("If-None-Match") != "" {
			w.WriteHeader(http.StatusNotModified)
		}
		fmt.Fprintf(w, `{"list": [%s1]}`, r.Header.Get("Since"))
	})
	h := rig.startPoller("a", s.spec(t, listFields+`, "headers": {"Since": "${cursor}"}, "cursor": {"extract": "last(items)"}`))
	rig.expectPoll(h, "1")
	rig.expectPoll(h, "11")
}

func TestSignatureStaysWithItsOrigin(t *testing.T) {
	rig, other := newRig(t), serve(t, respondWith("1"))
	s := serve(t, http.RedirectHandler(other.URL, http.StatusFound).ServeHTTP)
	port := func(s *server) int { return s.Listener.Addr().(*net.TCPAddr).Port }
	rig.expectPoll(rig.startPoller("a", fmt.Sprintf(`{"url": %q, "network": {"allow_http": true, "ports": [%d, %d]},
		"secrets": {"key": "sesame"}, "headers": {"Key": "k ${secret:key}"}}`, s.URL, port(s), port(other))), "1")
	if own, foreign := s.lastRequest().Header.Get("Key"), other.lastRequest().Header["Key"]; own != "k sesame" || foreign != nil {
		t.Errorf("the origin got %q and the other server %q; want the key only at the origin", own, foreign)
	}
}

// Another hash would make an upgrade deliver the body again, and forget a stream's position.
func TestRequestHashIsThatOfEarlierReleases(t *testing.T) {
	s, err := readSpec([]byte(`{"url": "https://a.example/${secret:k}", "secrets": {"k": "k"},
		"query": {"to": "${time}", "n": "${next}", "a b": "${secret:k}&", "none": ""}}`))
	if err != nil {
		t.Fatal(err)
	}
	want := shortHash("https://a.example/${secret:k}", "a+b=k%26&n=null&to=%220001-01-01T00%3A00%3A00Z%22", "GET", "")
	if got := s.hashRequest(); got != want {
		t.Errorf("got the hash %s, of the query %s; want %s", got, s.describeQuery(), want)
	}
}

func TestQueryIsLimitedAsAWhole(t *testing.T) {
	const query = `, "query": {"a": "${repeat('a', 900000)}", "b": "${repeat('b', 900000)}", "c": "${repeat('c', 900000)}"}`
	rig, spec := newRig(t), serve(t, respondWith("1")).spec(t, query)
	rig.pollData(rig.startPoller("a", spec))
	rig.expectState("a", "backing_off", "query: the placeholders make the URL or the headers larger than 2 MiB")
	s, err := readSpec([]byte(spec))
	if err != nil {
		t.Fatal(err)
	}
	if size := len(s.describeQuery()); size > 0 {
		t.Errorf("the description of the query has %d bytes; want none", size)
	}
}
