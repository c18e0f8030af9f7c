package diagnose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/measure"
)

const (
	// benchWithin bounds a run, and scratchTTL how long its keys stay when it is killed.
	benchWithin = 5 * time.Minute
	scratchTTL  = benchWithin + time.Minute
	// tidyWithin bounds the removal of what is left, also after an interrupt.
	tidyWithin = 20 * time.Second
)

// Bench is drm bench: what an etcd is good for.
type Bench struct {
	Nodes, Resources int
	TTL              time.Duration
	// Progress is called with a description of each step as it begins.
	Progress func(step string)
}

// CheckError is the error of Run if etcd can't be reached, or can't be used.
type CheckError struct{ error }

func (e CheckError) Unwrap() error { return e.error }

// ConfigError is the error of Run if its settings can't work.
type ConfigError struct{ error }

// Run measures below cfg.Prefix, where no keys may be, and removes what it has put.
func (b Bench) Run(ctx context.Context, cfg lease.Config) (*Figures, error) {
	store, err := lease.Open(cfg)
	if err != nil {
		return nil, ConfigError{err}
	}
	defer store.Close()
	warnings, err := store.Check(ctx)
	if err != nil {
		return nil, CheckError{err}
	}
	client, err := measure.Client(cfg)
	if err != nil {
		return nil, ConfigError{err}
	}
	defer client.Close()
	scratch := &measure.Scratch{Client: client, Prefix: cfg.Prefix, TTL: scratchTTL, PerLease: store.ClaimsPerLease(ctx)}
	if keys, err := scratch.Keys(ctx); err != nil || keys > 0 {
		return nil, ConfigError{cmp.Or(err, fmt.Errorf("below %s are %d keys already; give a --scratch where none are", cfg.Prefix, keys))}
	}
	ctx, cancel := context.WithTimeout(ctx, benchWithin)
	defer cancel()
	r, err := b.measure(ctx, cfg, store, scratch)
	switch {
	case err == nil:
		r.Warnings = warnings
	case errors.Is(context.Cause(ctx), context.DeadlineExceeded):
		err = fmt.Errorf("not done within %v; give fewer --resources: %w", benchWithin, err)
	}
	return r, err
}

// measure measures, and removes what it put into etcd, whatever happened.
func (b Bench) measure(ctx context.Context, cfg lease.Config, store *lease.Store, scratch *measure.Scratch) (r *Figures, err error) {
	nodes := measure.NewCluster(cfg, b.TTL)
	defer func() {
		tidy, cancel := context.WithTimeout(context.WithoutCancel(ctx), tidyWithin)
		defer cancel()
		left := errors.Join(nodes.Close(tidy), scratch.Clean(tidy))
		switch {
		case left != nil:
			err = errors.Join(err, fmt.Errorf("remove keys: %w; what is left below %s goes by itself within %v", left, cfg.Prefix, scratchTTL))
		case errors.Is(context.Cause(ctx), context.Canceled):
			err = errors.New("interrupted; nothing is left in etcd")
		}
	}()
	r = &Figures{Nodes: b.Nodes, Resources: b.Resources}
	for _, step := range []struct {
		says string
		do   func(context.Context) error
	}{
		{"reads, puts and renewals, one at a time", func(ctx context.Context) error { return r.oneAtATime(ctx, store, scratch) }},
		{"puts, as many as resources", func(ctx context.Context) error { return r.puts(ctx, scratch) }},
		{"claims", func(ctx context.Context) error { return r.claims(ctx, nodes, scratch) }},
		{"a crash", func(ctx context.Context) error { return r.crash(ctx, nodes) }},
	} {
		b.Progress(step.says)
		if err := step.do(ctx); err != nil {
			return nil, err
		}
	}
	return r, nil
}
