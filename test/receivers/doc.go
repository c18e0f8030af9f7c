// Package receivers tests deliveries from a real drm node to real HTTP servers: nginx, Apache, HAProxy, Node and
// Python's http.server. Servers differ in how they treat Expect, early responses and connection reuse, and a receiver
// written with net/http shows none of these differences. Some deliveries pass through squid, or through a relay that
// forgets a connection.
//
// Each set-up is a chain of servers on loopback, with a receiver script from testdata at its end. Every server logs one
// line of JSON for each request. The test compares these logs with the published events and with drm's delivery
// records.
package receivers
