package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/sample"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// RunSample makes the first attempt for each event of the samples, as if it had been put into the spec's first topic.
func RunSample(ctx context.Context, env *kindenv.Env) error {
	run := env.Sample
	messages, err := run.TakeMessages()
	if err != nil {
		return err
	}
	s, err := parseSpec(run.Claim.Spec)
	if err != nil {
		return err
	}
	run.Observe(s)
	cache := tokens.NewCache(ctx, env.Batcher, run.Claim)
	defer cache.Close()
	sender, topic := newSender(env, s, cache), "sample"
	if len(s.Topics) > 0 {
		topic = strings.ReplaceAll(s.Topics[0], "*", topic)
	}
	for n, message := range messages {
		e := eventlog.OfMessage(topic, int64(n+1), nil, message)
		eventlog.AssignID(&e, cmp.Or(cloudevent.IDOf(e.OwnID), fmt.Sprint("sample-", n+1)))
		e.Time = cmp.Or(e.Time, time.Now())
		run.Add(sample.Step{Type: "event", ID: e.ID, Text: "type " + e.Type, Data: string(e.Data)})
		if e.Aside != "" {
			run.Warn(errors.New("a part of the event is ignored: " + e.Aside))
		}
		switch selected, _, err := s.classifyEvent(&e); {
		case err != nil:
			run.Fail(err)
		case selected:
			run.Fail(sender.send(ctx, e, 1, run.Claim.Epoch, nil).err)
		case len(s.EventTypes) > 0 && !matchAny(s.EventTypes, e.Type):
			run.Add(sample.Step{Type: "filtered", Field: "event_types", Text: "none matches " + e.Type})
		}
	}
	return nil
}
