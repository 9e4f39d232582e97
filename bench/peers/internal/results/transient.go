package results

import (
	"errors"
	"fmt"
)

// Transient is a run of the comparison of transient messages with durable ones, in a cluster with FastTransient.
type Transient struct {
	Machine, Command string
	Seconds          float64 // of one workload in one round
	Rounds           []TransientRound
}

// TransientRound holds both sides of a round.
type TransientRound struct {
	Durable, Transient TransientFigures
	Killed, Frozen     float64 // the longest confirm of a broadcast during that fault of an owner, in seconds; 0: not measured
}

// TransientFigures holds the figures of one kind of message.
type TransientFigures struct {
	Delivery, CPU float64 // seconds for a single message
	Rate          float64 // messages per second of one goroutine
}

// Comparison holds medians over the rounds. Each ratio is computed within a round.
type Comparison struct{ Durable, Transient, Ratio float64 }

// Delivery compares the latency of a single message.
func (t Transient) Delivery() Comparison {
	return t.compare(func(f TransientFigures) float64 { return f.Delivery })
}

// CPU compares the CPU time of a single message.
func (t Transient) CPU() Comparison {
	return t.compare(func(f TransientFigures) float64 { return f.CPU })
}

// Rate compares the throughput of one goroutine.
func (t Transient) Rate() Comparison {
	return t.compare(func(f TransientFigures) float64 { return f.Rate })
}

func (t Transient) compare(figure func(TransientFigures) float64) Comparison {
	var durable, transient, ratios []float64
	for _, r := range t.Rounds {
		durable = append(durable, figure(r.Durable))
		transient = append(transient, figure(r.Transient))
		ratios = append(ratios, over(figure(r.Transient), figure(r.Durable)))
	}
	return Comparison{median(durable), median(transient), median(ratios)}
}

// Longest returns the longest confirms of all rounds.
func (t Transient) Longest() (killed, frozen float64) {
	for _, r := range t.Rounds {
		killed = max(killed, r.Killed)
		frozen = max(frozen, r.Frozen)
	}
	return killed, frozen
}

// Check returns an error for each bound that the run misses.
func (t Transient) Check() (err error) {
	atMost := func(what string, figure, bound float64) {
		if figure > bound {
			err = errors.Join(err, fmt.Errorf("%s is %.3f, and may be at most %v", what, figure, bound))
		}
	}
	killed, frozen := t.Longest()
	atMost("the latency of a transient message over a durable one's", t.Delivery().Ratio, 0.15)
	atMost("the CPU time of a transient message over a durable one's", t.CPU().Ratio, 0.15)
	atMost("the throughput of durable messages over that of transient ones", 1/t.Rate().Ratio, 0.1)
	atMost("the longest confirm beside a killed owner, in seconds,", killed, 1)
	atMost("the longest confirm beside a frozen owner, in seconds,", frozen, 1)
	return err
}
