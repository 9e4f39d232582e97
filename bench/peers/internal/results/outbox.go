package results

import (
	"errors"
	"fmt"
	"slices"
)

// Outbox is a run of the comparison of transactional enqueues: package outbox beside River.
type Outbox struct {
	Machine, Software, Command string
	Jobs                       int // in a round at saturation
	Rate                       int // jobs per second in the paced part of a round
	Rows                       []OutboxRow
}

// OutboxRow is a contestant.
type OutboxRow struct {
	Title  string
	Role   Role
	Judged bool // a row of bourse that must beat every row of the peer
	Rounds []OutboxRound
}

// OutboxRound holds jobs per second, and latencies in seconds.
type OutboxRound struct {
	Throughput float64
	Saturated  Latency
	Paced      Latency
}

// Median returns the median of a figure over the rounds.
func (r OutboxRow) Median(figure func(OutboxRound) float64) float64 { return median(r.all(figure)) }

// Range returns the lowest and the highest of a figure.
func (r OutboxRow) Range(figure func(OutboxRound) float64) (lowest, highest float64) {
	all := r.all(figure)
	return slices.Min(all), slices.Max(all)
}

func (r OutboxRow) all(figure func(OutboxRound) float64) (all []float64) {
	for _, round := range r.Rounds {
		all = append(all, figure(round))
	}
	return all
}

// Check returns an error for each figure in which a judged row does not beat a row of the peer.
func (o Outbox) Check() (err error) {
	goals := []struct {
		name   string
		figure func(OutboxRound) float64 // higher is better
	}{
		{"throughput", func(r OutboxRound) float64 { return r.Throughput }},
		{"median latency at saturation", func(r OutboxRound) float64 { return -r.Saturated.P50 }},
		{"median latency at the fixed rate", func(r OutboxRound) float64 { return -r.Paced.P50 }},
	}
	for _, ours := range o.Rows {
		for _, peer := range o.Rows {
			for _, goal := range goals {
				if ours.Judged && peer.Role == Peer && ours.Median(goal.figure) <= peer.Median(goal.figure) {
					err = errors.Join(err, fmt.Errorf("%q does not beat %q in %s", ours.Title, peer.Title, goal.name))
				}
			}
		}
	}
	return err
}
