package redisconn

import (
	"errors"
	"net"
	"strconv"
	"strings"

	"github.com/gomodule/redigo/redis"
)

// ReplyError is an error reply from the server, with a hint on how to fix it.
type ReplyError struct {
	Code string // the first word, such as NOAUTH
	Text string // the rest; may be empty

	login bool // the reply was to AUTH
	hint  string
}

// Error returns the server's message and the hint.
func (e *ReplyError) Error() string {
	text := "the server replied " + strings.TrimSpace(e.Code+" "+e.Text)
	if e.hint != "" {
		text += "; " + e.hint
	}
	return text
}

var hints = map[string]string{
	"NOAUTH":     "set password",
	"NOPERM":     "the user lacks this permission: see ACL SETUSER",
	"LOADING":    "the server is still loading its data",
	"MASTERDOWN": "the server is a replica that has lost its master",
	"READONLY":   "the server is a replica: name the master in url, or use sentinel",
}

// toReplyError converts an error reply to a *ReplyError. It returns other errors unchanged.
func toReplyError(err error) error {
	var reply redis.Error
	if !errors.As(err, &reply) {
		return err
	}
	code, text, _ := strings.Cut(string(reply), " ")
	return &ReplyError{Code: code, Text: text, hint: hints[code]}
}

// Code returns the first word of an error reply, such as NOPERM, or "" if err is not an error reply.
func Code(err error) string {
	if reply, ok := errors.AsType[*ReplyError](toReplyError(err)); ok {
		return reply.Code
	}
	return ""
}

// IsLogin reports whether err means that authentication failed or is required.
func IsLogin(err error) bool {
	var reply *ReplyError
	return errors.As(toReplyError(err), &reply) && (reply.login || reply.Code == "NOAUTH")
}

// IsBehind reports whether err means that the server may lack data and messages: it is loading, or has lost its master.
func IsBehind(err error) bool { return Code(err) == "LOADING" || Code(err) == "MASTERDOWN" }

// ParseMoved returns the address (host:port) in a cluster's MOVED redirect. from is the address of the server that
// replied.
func ParseMoved(err error, from string) (addr string, ok bool) {
	addr, asking := ParseRedirect(err, from)
	return addr, addr != "" && !asking
}

// ParseRedirect is like ParseMoved, but also accepts an ASK redirect and then sets asking: the slot is migrating, and
// addr accepts a command for it only after ASKING. addr is empty if err is not a redirect.
func ParseRedirect(err error, from string) (addr string, asking bool) {
	var reply *ReplyError
	if !errors.As(toReplyError(err), &reply) || reply.Code != "MOVED" && reply.Code != "ASK" {
		return "", false
	}
	_, to, _ := strings.Cut(reply.Text, " ")      // skip the slot number
	host, port, found := strings.CutLast(to, ":") // an IPv6 address has no brackets here
	if !found {
		return "", false
	}
	if host == "" { // the server does not know its own address
		if host, _, err = net.SplitHostPort(from); err != nil {
			return "", false
		}
	}
	addr, ok := joinAddress(host, port)
	return addr, ok && reply.Code == "ASK"
}

// joinAddress joins a host and a port that a server has sent, and reports whether they are valid.
func joinAddress(host, port string) (addr string, ok bool) {
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || strings.ContainsAny(host, "[]") {
		return "", false
	}
	return net.JoinHostPort(host, port), true
}
