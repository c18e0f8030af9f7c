//go:build linux && e2e

package receivers

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/resources/webhook"
)

const (
	eventCount  = 30 // events in each subtest; those with reloads publish more
	reloadCount = 4  // reloads of nginx in each subtest that has them
)

func TestMain(m *testing.M) {
	long.SetParallelism(8)
	specs.AllowAll()
	os.Exit(m.Run())
}

// mode is one way of sending events to a set-up.
type mode struct {
	name   string
	fields object // added to the webhook's spec
	sink   bool   // send through an http sink instead of a webhook
}

var (
	fresh          = mode{name: "fresh", fields: object{"connection": "fresh"}}
	reuse          = mode{name: "reuse", fields: object{"connection": "reuse"}}
	expectContinue = mode{name: "expect_continue", fields: object{"connection": "expect_continue"}}
	atLeastOnce    = mode{name: "at_least_once", fields: object{"connection": "reuse", "delivery": "at_least_once"}}
	httpSink       = mode{name: "sink", sink: true}
)

var (
	startPython            = pythonStarter("threaded")
	startPythonSingle      = pythonStarter("single")
	startPythonAnswerFirst = pythonStarter("answer-first")

	startNginxPlain = nginxStarter(nginxOptions{})
	startNginxTLS   = nginxStarter(nginxOptions{tls: true})
	startNginxHTTP2 = nginxStarter(nginxOptions{tls: true, http2: true})
	// startNginxGoaway starts an nginx that sends GOAWAY after five requests on a connection.
	startNginxGoaway = nginxStarter(nginxOptions{tls: true, http2: true, directives: "keepalive_requests 5;"})
)

// setup is a chain of servers and the modes that must deliver every event to it.
type setup struct {
	name     string
	receiver starter
	proxy    starter // nil if drm connects to the receiver
	reload   bool    // reload the proxy, which must be nginx, during the deliveries
	modes    []mode
}

// Node's server implements 100 Continue and Python's does not. Apache and HAProxy leave that response to the backend.
var setups = []setup{
	// A reload closes idle HTTP/1.1 connections, which can leave an event in doubt on a reused connection. That is the
	// documented price of reuse, so these set-ups test it with at_least_once.
	{"nginx-reload", startNodeReceiver, startNginxPlain, true, []mode{fresh, atLeastOnce, expectContinue}},
	{"nginx-tls-reload", startNodeReceiver, startNginxTLS, true, []mode{fresh, atLeastOnce, expectContinue}},

	{"nginx-http2-reload", startNodeReceiver, startNginxHTTP2, true, []mode{fresh, reuse, expectContinue}},
	{"nginx-http2-goaway", startNodeReceiver, startNginxGoaway, false, []mode{fresh, reuse, expectContinue, httpSink}},
	{"nginx", startNodeReceiver, startNginxPlain, false, []mode{fresh, reuse, expectContinue}},
	{"nginx-tls", startNodeReceiver, startNginxTLS, false, []mode{fresh, reuse, expectContinue}},
	{"apache-python", startPython, startApache, false, []mode{fresh, reuse, httpSink}},
	{"apache-node", startNodeReceiver, startApache, false, []mode{fresh, reuse}},
	{"haproxy-python", startPython, startHAProxy, false, []mode{fresh, reuse, httpSink}},
	{"haproxy-node", startNodeReceiver, startHAProxy, false, []mode{fresh, reuse}},
	{"squid-node", startNodeReceiver, startSquid, false, []mode{fresh, reuse, expectContinue, httpSink}},
	{"node", startNodeReceiver, nil, false, []mode{fresh, reuse, expectContinue}},
	{"node-gateway", startNodeReceiver, startNodeGateway, false, []mode{fresh, reuse, httpSink}},
	{"python", startPython, nil, false, []mode{fresh, reuse}},
	{"python-single", startPythonSingle, nil, false, []mode{fresh, reuse}},
	{"python-answer-first", startPythonAnswerFirst, nil, false, []mode{fresh, reuse, httpSink}},
}

func TestRealReceivers(t *testing.T) {
	long.SkipUnlessLong(t)
	s := startSender(t)
	for _, setup := range setups {
		t.Run(setup.name, func(t *testing.T) {
			t.Parallel()
			testSetup(t, s, setup)
		})
	}
	for name, test := range map[string]func(*testing.T, *sender){
		"python-answer-first-without-body": testAnswerWithoutBody,
		"nginx-http2-forgotten":            testForgottenConnection,
		"squid-errors":                     testSquidErrors,
		"squid-cache":                      testSquidCache,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, s)
		})
	}
}

func testSetup(t *testing.T, s *sender, setup setup) {
	c := &chain{proto: "HTTP/1.1"}
	setup.receiver(t, c)
	if setup.proxy != nil {
		setup.proxy(t, c)
	}
	for _, mode := range setup.modes {
		t.Run(mode.name, func(t *testing.T) {
			events := newStream(t, s, c)
			if mode.sink {
				events.createSink(eventCount)
			} else {
				events.createWebhook(mode.fields)
				events.publishEvents(eventCount)
				if setup.reload {
					events.reloadUnderLoad(reloadCount)
				}
				events.requireDelivered()
			}
			events.checkArrivals(mode.fields["delivery"] == "at_least_once")
		})
	}
	checkLogs(t, c)
}

// checkLogs stops the servers of a chain, and checks that none of them has logged a broken request and that drm used
// the expected protocol.
func checkLogs(t *testing.T, c *chain) {
	t.Helper()
	for _, server := range slices.Backward(c.servers) {
		server.Stop()
		var problems []string
		for _, entry := range readLog(t, server) {
			if entry.Status != http.StatusOK || server == c.front() && entry.Proto != c.proto {
				problems = append(problems, fmt.Sprintf("%+v", entry))
			}
		}
		reportProblems(t, "broken or unexpected requests in the log of "+server.Name, problems)
	}
}

// testAnswerWithoutBody covers a receiver that answers "Expect: 100-continue" with 200. The body is never sent, so the
// events must wait for a retry and must not count as delivered.
func testAnswerWithoutBody(t *testing.T, s *sender) {
	c := &chain{}
	startPythonAnswerFirst(t, c)
	events := newStream(t, s, c)
	events.createWebhook(object{"connection": "expect_continue", "retry": object{"schedule": []string{"24h"}}})
	events.publishEvents(eventCount)
	d := events.waitForIdle(webhook.Sending)
	// If a busy machine delays a response for too long, drm sends the body anyway, and that event is really delivered.
	events.waitForRequests(eventCount)
	complete := slices.DeleteFunc(events.readRequests(c.receiver()), func(e logEntry) bool { return e.SHA256 == "" })
	if want := max(eventCount-len(complete), 1); d.Counts[webhook.Waiting] < want {
		t.Errorf("want %d waiting events; %s", want, describeDeliveries(d))
	}
	var problems []string
	for _, event := range d.Events {
		if !strings.Contains(event.Reason, "before the body") {
			problems = append(problems, fmt.Sprintf("%+v", event))
		}
	}
	reportProblems(t, `events whose reason lacks "before the body"`, problems)
}
