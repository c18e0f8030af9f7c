package sink

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/pool"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/redisconn"
)

// redisSpec is {"type": "redis", …}.
type redisSpec struct {
	remote
	redisconn.Target

	Stream  string `json:"stream"`                              // the key of a stream to add to, or
	Channel string `json:"channel"`                             // a channel to publish to; both may hold {kind}, {id} and a hash tag
	MaxLen  int64  `json:"max_len" min:"0" max:"1000000000000"` // about how many entries the stream keeps; 0: all
}

func defaultRedis() *redisSpec {
	return &redisSpec{remote: defaultRemote(resources.SinkRedis, 100), Target: redisconn.DefaultTarget(), MaxLen: 1_000_000}
}

func (r *redisSpec) check() error {
	return errors.Join(
		resources.WrongIf(r.Stream == "" && r.Channel == "", "stream", "is missing, and so is channel; give one of them"),
		resources.WrongIf(r.Stream != "" && r.Channel != "", "channel", "is given, and so is stream; give one of them"),
		checkTagged("stream", r.Stream),
		checkTagged("channel", r.Channel),
		r.Target.Check(),
	)
}

// checkTagged says what is wrong with a name that fill is to complete. Its other braces are a hash tag, by which a
// cluster keeps keys together.
func checkTagged(field, name string) error {
	for _, hole := range []string{"{kind}", "{id}"} {
		if at := strings.Index(strings.ToLower(name), hole); at >= 0 && !strings.Contains(name, hole) {
			return resources.Wrong(field, fmt.Sprintf("has %s; write %s", name[at:at+len(hole)], hole))
		}
	}
	return nil
}

func (r *redisSpec) open(set *Set) target {
	t := &toRedis{set: set, spec: r}
	t.turnTo("", false)
	return t
}

// toRedis adds messages to a stream, or publishes them.
type toRedis struct {
	set    *Set
	spec   *redisSpec
	site   site
	line   *pool.Share[site, *line] // nil: not open yet
	asking bool                     // the stream is moving to the site, which takes commands for it only after ASKING
	known  string                   // the last server of the cluster that took something; "": none has
}

// turnTo sends the next messages to another server of the cluster, or with "" to the one that the spec names.
func (t *toRedis) turnTo(addr string, asking bool) {
	if t.line != nil {
		t.close()
	}
	t.site, t.asking = site{t.spec.Place(), addr, t.spec.Timeout}, asking
	t.line = t.set.lines.Open(t.site, func() *line {
		return &line{dialer: t.set.redis, addr: addr, turn: make(chan struct{}, 1)}
	})
}

func (t *toRedis) close() { t.set.lines.Close(t.line, (*line).end) }

// maxHops is how often in a row a cluster may send us on.
const maxHops = 5

// send sends a batch as one transaction: if this ends in between, nothing was done, and sending it again keeps the
// order. Its messages are of one resource, so they have one key and one server of a cluster.
func (t *toRedis) send(ctx context.Context, batch []Message) error {
	ctx, cancel := resources.WithTimeout(ctx, time.Duration(t.spec.Timeout), t.spec.late())
	defer cancel()
	commands := [][]any{{"ASKING"}, {"MULTI"}}
	for _, m := range batch {
		_, body, err := t.spec.encode(m)
		if err != nil {
			return &refusal{err: err}
		}
		commands = append(commands, t.command(m, body))
	}
	commands = append(commands, []any{"EXEC"})
	for hops := 0; ; hops++ {
		wanted := commands[1:]
		if t.asking {
			wanted = commands
		}
		from, err := t.line.Value.do(ctx, t.spec, wanted)
		if t.spec.Channel != "" && redisconn.Code(err) == "OOM" { // a full server refuses the transaction, but not PUBLISH
			from, err = t.line.Value.do(ctx, t.spec, commands[2:len(commands)-1])
		}
		if err == nil {
			t.known = t.site.addr
			return nil
		}
		if addr, asking := redisconn.Elsewhere(err, from); addr != "" && hops < maxHops {
			t.turnTo(addr, asking)
			continue
		}
		switch { // ask another server next time
		case t.site.addr != "":
			t.turnTo("", false)
		case t.known != "":
			t.turnTo(t.known, false)
		}
		return fmt.Errorf("send to redis %s: %w", t.spec.Target.String(), err)
	}
}

// command is what adds one message. The id and the epoch stand beside it, so that a reader can drop what it has seen
// without looking inside.
func (t *toRedis) command(m Message, body []byte) []any {
	if t.spec.Channel != "" {
		return []any{"PUBLISH", fill(t.spec.Channel, m), body}
	}
	add := []any{"XADD", fill(t.spec.Stream, m)}
	if t.spec.MaxLen > 0 {
		add = append(add, "MAXLEN", "~", t.spec.MaxLen)
	}
	return append(add, "*", "id", m.Source+"/"+m.ID, "epoch", m.Epoch, "data", body)
}
