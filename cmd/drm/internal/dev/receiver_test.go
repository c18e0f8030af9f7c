package dev

import (
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
)

// The receiver verifies requests, and counts them by event, epoch and signature validity.
func TestReceiver(t *testing.T) {
	const secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
	r, err := startReceiver("127.0.0.1:0", secret, http.StatusAccepted)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		method, path, id, epoch string
		sign                    bool
		want                    int
	}{
		{"POST", "/", "a", "5", true, 202},
		{"POST", "/in?x=1", "b", "5", true, 202},
		{"POST", "/", "b", "9", true, 202},
		{"POST", "/", "c", "9", false, 401},
		{"GET", "/seen/b", "", "", true, 200},
		{"GET", "/seen/c", "", "", true, 404},
		{"PUT", "/", "d", "9", true, 405},
	} {
		if got := r.request(t, secret, c.method, c.path, c.id, c.epoch, `{"n":1}`, c.sign); got != c.want {
			t.Errorf("%s %s of %s is answered with %d; want %d", c.method, c.path, c.id, got, c.want)
		}
	}
	want := "2 events in 3 POSTs, 1 of them more than once: b; signatures: 3 good, 1 bad; 2 under epoch 5, 1 under epoch 9; probes: 2, of which 1 found the event"
	if got := r.summary(); got != want {
		t.Errorf("the tally is\n%s\nwant\n%s", got, want)
	}
	var lines []string
	for range len(r.posts) { // the channel's buffer holds all of them
		post := <-r.posts
		lines = append(lines, post.String())
	}
	r.close()
	if len(lines) != 4 || !strings.Contains(lines[0], `  a  attempt 1  epoch 5  signature good  {"n":1}`) || !strings.Contains(lines[3], "signature BAD: ") {
		t.Errorf("shown are %q", lines)
	}
}

func TestReceiverShowsTheDataOfAnEvent(t *testing.T) {
	const body = `{"type":"device.list","timestamp":"2027-01-08T15:06:51.367469782Z","resource":"websocket/acme","data":{"devices":[{"id":"door"}]}}`
	if line := (receivedPost{body: body}).String(); !strings.HasSuffix(line, body) {
		t.Errorf("got the line %s, want it to end with %s", line, body)
	}
}

// request sends the receiver a request, signed if sign is set, and returns the response's status.
func (r *receiver) request(t *testing.T, secret, method, path, id, epoch, body string, sign bool) int {
	t.Helper()
	signer, err := standardwebhooks.NewWebhook(secret)
	if err != nil {
		t.Fatal(err)
	}
	request, err := http.NewRequestWithContext(t.Context(), method, "http://"+r.address+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	signature, err := signer.Sign(id, now, []byte(body))
	if err != nil {
		t.Fatal(err)
	}
	if !sign {
		signature = "v1,AAAA"
	}
	for name, value := range map[string]string{
		"webhook-id": id, "webhook-timestamp": strconv.FormatInt(now.Unix(), 10), "webhook-signature": signature, "drm-fence": epoch, "drm-attempt": "1",
	} {
		request.Header.Set(name, value)
	}
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	_ = answer.Body.Close()
	return answer.StatusCode
}
