package resources

import (
	"context"

	"github.com/drm-cluster/drm/resources/internal/sample"
)

// SampleInput and SampleStep are the input and the report of TrySample.
type (
	SampleInput = sample.Input
	SampleStep  = sample.Step
)

// The types of the steps that describe a problem.
const SampleError, SampleWarning = sample.Error, sample.Warning

// TrySample runs saved responses or messages through a spec, for drm validate --sample.
func TrySample(ctx context.Context, in SampleInput) ([]*SampleStep, error) {
	return sample.Try(ctx, in)
}
