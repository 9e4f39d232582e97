package results

import "slices"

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
