package resources

import (
	"context"

	"github.com/drm-cluster/drm/resources/internal/sample"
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

// TrySample runs saved responses or messages through a spec, for drm validate --sample.
func TrySample(ctx context.Context, in SampleInput) ([]*SampleStep, error) {
	return sample.Try(ctx, in)
}
