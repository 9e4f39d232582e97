package results

import "time"

// The delays for the table of Waits.
const (
	TargetFsync = 2 * time.Millisecond
	TargetHop   = 500 * time.Microsecond
)

// DiskModels lists the models. The targets apply to the first.
var DiskModels = []DiskModel{Queue, Overlap}

// Wait is a figure of bourse on a slow disk, in the unit F: a latency divided by F, or the jobs in the time F.
type Wait struct {
	Title            string
	System, Workload string
	Hop              time.Duration
	Metric           Metric
	Throughput       bool    // the metric is a rate, and the target a lower bound; otherwise a latency and an upper bound
	Target           float64 // 0: none
}

func latency(title, system, workload string, m Metric, target float64) Wait {
	return Wait{Title: title, System: system, Workload: workload, Metric: m, Target: target}
}

func throughput(title, system, workload string, hop time.Duration, target float64) Wait {
	return Wait{Title: title, System: system, Workload: workload, Hop: hop, Metric: Rate, Throughput: true, Target: target}
}

// Unit is F.
var Unit = latency("F: the floor's lone confirm", "floor", W4, P50, 0)

// Waits lists what the flag -targets measures.
var Waits = []Wait{
	throughput("One process: one handler beside 64 callers", "bourse-jobs", Handlers1, 0, 10),
	throughput("Three nodes: the same with the automatic prefetch", "bourse3-prefetch", Handlers1, TargetHop, 5),
	throughput("Through `remote`: the same with the automatic prefetch", "bourse-remote-prefetch", Handlers1, TargetHop, 5),
	latency("One process: mean time of `Enqueue`, 8 callers", "bourse-jobs", Callers8, Mean, 1.5),
	latency("One process: mean time of `Enqueue`, 64 callers", "bourse-jobs", Callers64, Mean, 1.5),
	latency("Three nodes: median lone confirm at the leader", "bourse3", W4Leader, P50, 1.5),
	latency("Three nodes: median lone confirm at a follower", "bourse3", W4, P50, 1.5),
	latency("Three nodes: median time from publish to delivery, at 1,000 messages/s", "bourse3", W5, P50, 2.5),
	throughput("Three nodes: job API without a prefetch", "bourse3-jobs", W2, 0, 0),
	throughput("Three nodes: job API with the automatic prefetch", "bourse3-prefetch", W2, 0, 25),
}

// Delays returns the delays with which w is measured.
func (w Wait) Delays(model DiskModel) Delays {
	return Delays{Fsync: TargetFsync, Disk: model, Hop: w.Hop}
}

// In returns the figure in the unit F of the same run, or 0 if the run lacks the figure or F.
func (w Wait) In(r *Run) float64 {
	f := r.System(Unit.System).Median(Unit.Workload, Unit.Metric)
	figure := r.System(w.System).Median(w.Workload, w.Metric)
	if w.Throughput {
		return figure * f
	}
	return over(figure, f)
}

// Met reports whether a result of In reaches the target.
func (w Wait) Met(figure float64) bool {
	if w.Throughput {
		return figure >= w.Target
	}
	return figure <= w.Target
}
