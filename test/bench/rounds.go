//go:build linux

package main

import (
	"context"
	"slices"
)

// repeat measures a part as often as it asks for, and returns one row for each figure.
func (b *bench) repeat(ctx context.Context, p part, n int) ([]row, error) {
	var figures [][]row
	for range max(1, p.rounds) {
		rows, err := b.compare(ctx, p, n)
		if err != nil {
			return nil, err
		}
		for i, r := range rows {
			if i == len(figures) {
				figures = append(figures, nil)
			}
			figures[i] = append(figures[i], r)
		}
	}
	var rows []row
	for _, rounds := range figures {
		rows = append(rows, usual(rounds))
	}
	return rows, nil
}

// usual returns the median of a figure. What has to be exactly so has to be in every round.
func usual(rounds []row) row {
	var values, ratios, earlier []float64
	for _, r := range rounds {
		if r.Sense == "=" && !r.met() {
			return r
		}
		values, ratios = append(values, r.Value), append(ratios, r.Ratio)
		if r.Earlier != nil {
			earlier = append(earlier, *r.Earlier)
		}
	}
	r := rounds[0]
	r.Value, r.Ratio = median(values), median(ratios)
	if least, most := slices.Min(values), slices.Max(values); least != most {
		r.Range = []float64{least, most}
	}
	if earlier != nil {
		r.Earlier = new(median(earlier))
	}
	return r
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }
