package results

import "slices"

// Side names the figures on one side of a ratio. Of several systems, the one with the highest median counts.
type Side struct {
	Workload string
	Systems  []string
}

// Ratio compares two figures of the same run.
type Ratio struct {
	Title    string
	Metric   Metric
	Of, Over Side
	Target   float64 // 0: none
	AtMost   bool    // the target is an upper bound
}

func side(workload string, systems ...string) Side { return Side{workload, systems} }

// Ratios lists the comparisons of the report.
var Ratios = []Ratio{
	{"One process: W2 ÷ the floor", Rate, side(W2, "bourse"), side(W2, "floor"), 0, false},
	{"One process: job API ÷ the best of River on SQLite and asynq", Rate,
		side(W2, "bourse-jobs"), side(W2, "river-sqlite", "river-sqlite-jobs", "asynq"), 0, false},
	{"Three nodes: W2 ÷ NATS R3 without fsync", Rate, side(W2, "bourse3"), side(W2, "nats3"), 0, false},
	{"Three nodes: job API ÷ RabbitMQ's W2", Rate, side(W2, "bourse3-jobs"), side(W2, "rabbitmq3"), 0, false},
	{"Three nodes: median of W5 ÷ median of W4", P50, side(W5, "bourse3"), side(W4, "bourse3"), 0, true},
	{"AMQP: W2 ÷ RabbitMQ", Rate, side(W2, "bourse-amqp"), side(W2, "rabbitmq"), 3, false},
	{"AMQP: server CPU per message ÷ RabbitMQ", ServerCPU, side(W2, "bourse-amqp"), side(W2, "rabbitmq"), 0.2, true},
	{"One process: job API ÷ the best of River on PostgreSQL", Rate,
		side(W2, "bourse-jobs"), side(W2, "river-postgres", "river-postgres-jobs"), 0, false},
	{"One process: job API ÷ the best job API of River and asynq", Rate,
		side(W2, "bourse-jobs"), side(W2, "river-postgres-jobs", "river-sqlite-jobs", "asynq"), 0, false},
	{"Through `remote`: W2 ÷ NATS R1 without fsync", Rate, side(W2, "bourse-remote"), side(W2, "nats"), 0, false},
	{"Three processes with TLS: W2 ÷ NATS R3 without fsync", Rate, side(W2, "bourse3-tls"), side(W2, "nats3"), 0, false},
	{"Three processes with TLS: W2 ÷ NATS R3 with fsync", Rate, side(W2, "bourse3-tls"), side(W2, "nats3-fsync"), 0, false},
	{"Three processes with TLS: job API ÷ RabbitMQ's W2", Rate, side(W2, "bourse3-tls-jobs"), side(W2, "rabbitmq3"), 0, false},
	{"Three processes with TLS: median of W5 ÷ median of W4", P50, side(W5, "bourse3-tls"), side(W4, "bourse3-tls"), 0, true},
}

// Outcome is a ratio in one run. It is computed for each round, so that a slow phase of the machine affects both sides.
type Outcome struct {
	Median, Least, Most float64
	Over                *System // the system that is the denominator
	Lacking             []string
	Rerun               bool // a side is from a rerun
}

// In computes the ratio. It returns false if one side was not measured. Outcome.Lacking names further systems that were not.
func (ratio Ratio) In(r *Run) (Outcome, bool) {
	var o Outcome
	best := func(s Side) (best *System) {
		for _, name := range s.Systems {
			switch figure := r.System(name).Median(s.Workload, ratio.Metric); {
			case figure == 0:
				o.Lacking = append(o.Lacking, name)
			case figure > best.Median(s.Workload, ratio.Metric):
				best = r.System(name)
			}
		}
		return best
	}
	o.Over = best(ratio.Over)
	of := best(ratio.Of)
	above, below := of.Rounds(ratio.Of.Workload, ratio.Metric), o.Over.Rounds(ratio.Over.Workload, ratio.Metric)
	var rounds []float64
	for i := range min(len(above), len(below)) {
		rounds = append(rounds, over(above[i], below[i]))
	}
	if len(rounds) == 0 {
		return o, false
	}
	o.Rerun = of.Rerun != nil || o.Over.Rerun != nil
	o.Median = median(rounds)
	o.Least = slices.Min(rounds)
	o.Most = slices.Max(rounds)
	return o, true
}

// Met reports whether an outcome reaches the target.
func (ratio Ratio) Met(o Outcome) bool {
	if ratio.AtMost {
		return o.Median <= ratio.Target
	}
	return o.Median >= ratio.Target
}
