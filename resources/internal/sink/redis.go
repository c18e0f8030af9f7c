package sink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
	"github.com/drm-cluster/drm/resources/internal/pool"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
)

// redisSpec is the spec of a sink of type "redis". Exactly one of Stream and Channel is set; either is a
// nameTemplate, and may contain a hash tag.
type redisSpec struct {
	remoteSpec
	redisconn.Target

	Stream  string `json:"stream" holes:"filled"`               // key of the stream to append to
	Channel string `json:"channel" holes:"filled"`              // channel to publish to
	MaxLen  int64  `json:"max_len" min:"0" max:"1000000000000"` // approximate length limit of the stream; 0 means none
}

func defaultRedis() *redisSpec {
	return &redisSpec{remoteSpec: defaultRemote(metrics.SinkRedis, 100), Target: redisconn.DefaultTarget()}
}

func (r *redisSpec) check() error {
	return errors.Join(
		specs.InvalidIf(r.Stream == "" && r.Channel == "", "stream", "is missing, and so is channel; set one of them"),
		specs.InvalidIf(r.Stream != "" && r.Channel != "", "channel", "is set, and so is stream; set only one of them"),
		checkNameLen("stream", r.Stream), checkTaggedName("stream", r.Stream),
		checkNameLen("channel", r.Channel), checkTaggedName("channel", r.Channel),
		r.Target.Check(),
	)
}

// mistakenTag matches braces that were more likely meant as a placeholder than as a hash tag: ${NAME}, {dat.s}, {msg.s},
// {.s} and an unclosed {data.s. Any single word is a hash tag.
var mistakenTag = regexp.MustCompile(`(?i)\$\{[^{}]*\}|\{ *(\$?|d[at]+|message|msg|payload|body|json)[.\[][^{}]*\}?`)

// checkTaggedName returns an error if name has an invalid or misspelled placeholder. Other braces are allowed, because
// they form a Redis Cluster hash tag.
func checkTaggedName(field, name string) error {
	for _, placeholder := range []string{"{kind}", "{id}"} {
		if at := strings.Index(strings.ToLower(name), placeholder); at >= 0 && !strings.Contains(name, placeholder) {
			return specs.Invalid(field, fmt.Sprintf("has %s; write %s", name[at:at+len(placeholder)], placeholder))
		}
	}
	n, err := parseName(name, keySyntax)
	if err != nil {
		return specs.Tolerated(field, err.Error())
	}
	if found := mistakenTag.FindString(n.omitExpressions()); found != "" {
		return specs.Tolerated(field, "has "+found+", which is not replaced; "+knownPlaceholders)
	}
	return nil
}

// keySyntax keeps a value from beginning or ending a hash tag. Redis has no separators of its own; dots and colons are
// the usual ones.
var keySyntax = &nameSyntax{escape: func(text string, asToken bool) string {
	if asToken {
		return placeholder.PercentEncode(text, "% {}.:")
	}
	return placeholder.PercentEncode(text, "% {}")
}}

func (r *redisSpec) compileName() nameTemplate {
	name, _ := parseName(cmp.Or(r.Stream, r.Channel), keySyntax) // check has reported the error
	return name
}

func (r *redisSpec) open(to Sink) target {
	t := &redisTarget{set: to.set, spec: r, name: r.compileName()}
	t.switchServer("", false)
	return t
}

// redisTarget appends messages to a Redis stream or publishes them to a channel.
type redisTarget struct {
	set     *Set
	spec    *redisSpec
	name    nameTemplate
	server  redisServer
	conn    *pool.Share[redisServer, *sharedConn] // nil until opened
	asking  bool                                  // the slot is migrating to server, which requires ASKING first
	located bool                                  // server has accepted the last batch
	noTx    bool                                  // the server has refused MULTI or EXEC
	// visited keeps the connections to other cluster members open, if the name varies.
	visited []*pool.Share[redisServer, *sharedConn]
}

func (t *redisTarget) listNames() []*nameTemplate { return []*nameTemplate{&t.name} }

// switchServer directs further messages to the cluster member at addr, or to the server in the spec if addr is empty.
func (t *redisTarget) switchServer(addr string, asking bool) {
	switch {
	case t.conn == nil:
	case addr == "" || !t.name.varies():
		t.close()
	case slices.Contains(t.visited, t.conn):
		t.set.redisConns.Close(t.conn, (*sharedConn).close)
	default:
		t.visited = append(t.visited, t.conn)
	}
	t.server, t.asking = redisServer{t.spec.ConnKey(), addr, t.spec.Timeout}, asking
	t.conn = t.set.redisConns.Open(t.server, func() *sharedConn { return newSharedConn(t.set.Redis, addr) })
}

func (t *redisTarget) close() {
	for _, conn := range append(t.visited, t.conn) {
		t.set.redisConns.Close(conn, (*sharedConn).close)
	}
	t.visited = nil
}

// findSilentServer implements remoteTarget.
func (t *redisTarget) findSilentServer(err error) string {
	if redisconn.Code(err) != "" {
		return ""
	}
	return t.spec.Target.String()
}

// findGroup implements groupTarget. A shared write has neither ASKING nor a confirmation by sentinels, and follows no
// redirect.
func (t *redisTarget) findGroup() *writeGroup {
	if t.asking || !t.located || len(t.visited) > 0 || t.spec.Sentinel.Master != "" {
		return nil
	}
	return &t.conn.Value.group
}

// maxRedirects limits consecutive MOVED and ASK redirects.
const maxRedirects = 5

// redisWrite is a message with the command that delivers it.
type redisWrite struct {
	message Message
	name    string
	command []any
}

// countSameName returns how many leading writes have the name of the first.
func countSameName(writes []redisWrite) int {
	n := 1
	for n < len(writes) && writes[n].name == writes[0].name {
		n++
	}
	return n
}

// send sends a batch as one transaction, so an interrupted attempt has no effect and a retry preserves the order.
func (t *redisTarget) send(ctx context.Context, batch []Message) error {
	ctx, cancel := limit.WithTimeout(ctx, time.Duration(t.spec.Timeout), t.spec.timeoutError()).FixDeadline()
	defer cancel()
	names, err := t.name.expandAll(batch)
	if err != nil {
		return err
	}
	writes := make([]redisWrite, len(batch))
	for i, m := range batch {
		_, body, err := t.spec.encode(m)
		if err != nil {
			return &refusalError{err: err}
		}
		writes[i] = redisWrite{m, names[i], t.command(m, names[i], body)}
	}
	left, err := t.writeAll(ctx, writes)
	t.located = err == nil
	if err == nil {
		return nil
	}
	if t.server.addr != "" {
		t.switchServer("", false) // the slot may have another master by now
	}
	err = fmt.Errorf("send to redis %s: %w", t.spec.Target.String(), err)
	if len(left) == len(batch) {
		return err
	}
	partial := &partialError{err: err}
	for _, w := range left {
		partial.messages = append(partial.messages, w.message)
	}
	sortBySeq(partial.messages)
	return partial
}

// writeAll executes writes and follows redirects. After an error, it returns the writes that must be repeated.
//
// A server refuses a whole transaction if its keys are in different slots, or if one is forbidden. So after an error
// reply, each name gets its own transaction. Every cluster member then takes its share in one round trip and redirects
// the rest, which needs no table of slots.
func (t *redisTarget) writeAll(ctx context.Context, writes []redisWrite) (left []redisWrite, leftErr error) {
	inTx, byName := !t.noTx, false
	for hops := 0; len(writes) > 0; {
		n := len(writes)
		if !inTx && t.spec.Stream != "" {
			n = 1 // in a pipeline, an entry could overtake one that is refused
		} else if t.asking {
			n = countSameName(writes) // other keys of the slot may not have moved yet
		}
		failed, from, err := t.writeOnce(ctx, writes[:n], inTx, byName)
		writes, t.asking = writes[n:], t.asking && !t.name.varies()
		if len(failed) < n {
			hops = 0
		}
		if err == nil {
			continue
		}
		writes = append(failed, writes...)
		code, same := redisconn.Code(err), countSameName(writes)
		switch addr, asking := redisconn.ParseRedirect(err, from); {
		case code != "" && !byName && same < len(writes):
			slices.SortStableFunc(writes, func(a, b redisWrite) int { return cmp.Compare(a.name, b.name) })
			inTx, byName = inTx && !t.noTx, true
		case addr != "" && hops < maxRedirects:
			hops++
			t.switchServer(addr, asking)
			inTx = inTx && !t.noTx
		case inTx && (t.noTx || t.spec.Channel != "" && code == "OOM"):
			inTx = false // a server that is out of memory rejects the transaction, but not a plain PUBLISH
		case code == "WRONGTYPE" || code == "NOPERM": // other names may work
			leftErr = cmp.Or(leftErr, fmt.Errorf("%s: %w", writes[0].name, err))
			left, writes, hops = append(left, writes[:same]...), writes[same:], 0
		default:
			return append(left, writes...), err
		}
	}
	return left, leftErr
}

// writeOnce sends writes in one round trip. If inTx is set, they form a transaction, or with byName one for each name.
// It returns the writes that failed or are in doubt, the server's address and the first reason.
func (t *redisTarget) writeOnce(ctx context.Context, writes []redisWrite, inTx, byName bool) (failed []redisWrite, from string, err error) {
	var commands [][]any
	if t.asking {
		commands = append(commands, []any{"ASKING"})
	}
	first := len(commands)
	bounds := []int{first} // of the transactions in commands
	for i, w := range writes {
		if inTx && len(commands) == bounds[len(bounds)-1] {
			commands = append(commands, []any{"MULTI"})
		}
		commands = append(commands, w.command)
		if inTx && (i == len(writes)-1 || byName && writes[i+1].name != w.name) {
			commands = append(commands, []any{"EXEC"})
			bounds = append(bounds, len(commands))
		}
	}
	p, replies, err := t.conn.Value.do(ctx, t.spec, commands)
	if err != nil {
		return writes, "", err
	}
	results := replies[first:]
	if inTx {
		results = nil
		for i, end := range bounds[1:] {
			results = append(results, t.unpackTx(p, replies[bounds[i]:end])...)
		}
	}
	for i, result := range results {
		if cause := p.checkResult(result); cause != nil {
			failed, err = append(failed, writes[i]), cmp.Or(err, findError(replies[:first]), cause)
		}
	}
	if len(failed) < len(writes) {
		if err := p.conn.ConfirmMaster(ctx); err != nil { // a replaced master accepts writes, and then discards them
			return writes, "", err
		}
	}
	return failed, p.conn.Addr, err
}

// unpackTx takes the replies from MULTI to EXEC on p, and returns the result of each command between them. It sets
// t.noTx if MULTI or EXEC is forbidden or disabled.
func (t *redisTarget) unpackTx(p *pipeline, replies []any) []any {
	last := len(replies) - 1
	results := replies[1:last]
	if err := findError(replies[:1]); err != nil { // the commands ran one by one
		t.noTx = isForbidden(err)
		return results
	}
	if executed, ok := replies[last].([]any); ok && len(executed) == len(results) {
		return executed
	}
	err := cmp.Or(findError(replies), errors.New("the server did not execute the transaction"))
	if execErr := findError(replies[last:]); isForbidden(execErr) {
		t.noTx = true
		if redisconn.Code(execErr) != "EXECABORT" { // the transaction is still open
			p.unusable.Store(true)
		}
	}
	return slices.Repeat([]any{err}, len(results))
}

// isForbidden reports whether err means that the user may not run a command, or that the server does not have it.
func isForbidden(err error) bool {
	code := redisconn.Code(err)
	return code == "NOPERM" || code == "ERR" || code == "EXECABORT" && strings.Contains(err.Error(), "NOPERM")
}

// findError returns the first error among replies, or nil.
func findError(replies []any) error {
	for _, r := range replies {
		if err, failed := r.(error); failed {
			return err
		}
	}
	return nil
}

// command returns the XADD or PUBLISH command for m. A stream entry has the ID and the epoch as separate fields, so
// that a reader can deduplicate without parsing the data. The entry of a gap also has the field gap.
func (t *redisTarget) command(m Message, name string, body []byte) []any {
	if t.spec.Channel != "" {
		return []any{"PUBLISH", name, body}
	}
	add := append(make([]any, 0, 14), "XADD", name)
	if t.spec.MaxLen > 0 {
		add = append(add, "MAXLEN", "~", t.spec.MaxLen)
	}
	add = append(add, "*", "id", m.Source+"/"+m.ID, "epoch", m.Epoch, "data", body)
	if isGap(m) {
		add = append(add, "gap", "true")
	}
	return add
}
