package resources

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/drm-cluster/drm/resources/httppoll"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/sample"
	"github.com/drm-cluster/drm/resources/redis"
	"github.com/drm-cluster/drm/resources/source"
	"github.com/drm-cluster/drm/resources/webhook"
	"github.com/drm-cluster/drm/resources/websocket"
)

// SampleInput is the input of TrySample.
type SampleInput = sample.Input

// SampleStep is one step in the report of TrySample.
type SampleStep = sample.Step

// The types of the steps that describe a problem.
const (
	SampleError   = sample.Error
	SampleWarning = sample.Warning
)

// samplers has the function that drives each kind through the samples of its Env.
var samplers = map[string]func(context.Context, *kindenv.Env) error{
	httppoll.Kind: httppoll.RunSample, redis.Kind: redis.RunSample, webhook.Kind: webhook.RunSample, websocket.Kind: websocket.RunSample,
	source.Kind: func(ctx context.Context, env *kindenv.Env) error { return source.RunSample(ctx, env, offlineRunners) },
}

// TrySample runs saved responses or messages through a spec, for drm validate --sample, and returns what happened. The
// error means that the kind takes no samples.
func TrySample(ctx context.Context, in SampleInput) ([]*SampleStep, error) {
	drive := samplers[in.Key.Kind]
	if drive == nil {
		return nil, fmt.Errorf("the kind %s can't be tried on a sample; these can: %s", in.Key.Kind, strings.Join(slices.Sorted(maps.Keys(samplers)), ", "))
	}
	ctx, cancel := context.WithCancel(ctx)
	config := kindenv.Offline()
	config.Sample = sample.New(ctx, in)
	var running sync.WaitGroup
	running.Go(func() { _ = config.Batcher.Run(ctx) }) // it always returns nil
	config.Sample.Fail(drive(ctx, kindenv.New(config)))
	cancel()
	running.Wait()
	return config.Sample.Report(), nil
}
