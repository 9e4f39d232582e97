package bench

import (
	"fmt"
	"io"
)

// baselines explains the floor and the bare log to the reader of the tables.
const baselines = `Floor: a minimal durable queue in Go without a broker. It has a preallocated log with group commit, a channel for the
outcome of each publish, a channel of messages to the consumer, a copy of each body, and a record for each ack.
Bare log: only the disk and the checksums. It counts confirms instead of returning each one, delivers all ready messages
at once, and overwrites old records.
W6: the floor is a Go channel for each queue, the bare log a slice under a lock. Neither can redeliver a message.
`

// Header prints the configuration, the machine and the explanation of the baselines.
func (b *Bench) Header(w io.Writer, m Machine) {
	fmt.Fprintf(w, "%v.\n%s.\n%v.\n\n%s\n", b.cfg, b.Sizes(), m, baselines)
}

const (
	throughputHead = "| scenario | floor, msgs/s | bourse, msgs/s | ratio to the floor | bare log, msgs/s | allocs/msg | bytes/msg " +
		"| CPU us/msg, bourse | floor |\n|---|---:|---:|---:|---:|---:|---:|---:|---:|\n"
	latencyHead = "| scenario | floor p50 / p99, ms | bourse p50 / p99, ms | p50 ratio to the floor | bare log p50 / p99, ms " +
		"| allocs/msg | CPU us/msg, bourse | floor |\n|---|---:|---:|---:|---:|---:|---:|---:|\n"
)

// Result holds the rounds of one scenario.
type Result struct {
	Scenario Scenario
	Rounds   []Round
}

// Ratio is the median of the ratios of the rounds.
func (r Result) Ratio() float64 { return median(r.Rounds, Round.Ratio) }

func (r Result) floor(f func(Sample) float64) float64 {
	return median(r.Rounds, func(r Round) float64 { return f(r.Floor) })
}

func (r Result) bare(f func(Sample) float64) float64 {
	return median(r.Rounds, func(r Round) float64 { return f(r.Bare) })
}

func (r Result) broker(f func(Sample) float64) float64 {
	return median(r.Rounds, func(r Round) float64 { return f(r.Broker) })
}

// WriteTables prints the medians of all rounds in Markdown, with separate tables for throughput and latency.
func WriteTables(w io.Writer, results []Result) {
	fmt.Fprint(w, throughputHead)
	for _, r := range results {
		if !r.Scenario.Latency {
			fmt.Fprintf(w, "| %s: %s | %.0f | %.0f | %.2f | %.0f | %.2f | %.0f | %.2f | %.2f |\n",
				r.Scenario.Name, r.Scenario.Title, r.floor(Sample.Rate), r.broker(Sample.Rate), r.Ratio(), r.bare(Sample.Rate),
				r.broker(Sample.AllocsPerMessage), r.broker(Sample.BytesPerMessage), r.broker(Sample.MicrosPerMessage),
				r.floor(Sample.MicrosPerMessage))
		}
	}
	fmt.Fprint(w, "\n", latencyHead)
	p50 := func(s Sample) float64 { return milliseconds(s.P50) }
	p99 := func(s Sample) float64 { return milliseconds(s.P99) }
	for _, r := range results {
		if r.Scenario.Latency {
			fmt.Fprintf(w, "| %s: %s | %.3f / %.2f | %.3f / %.2f | %.2f | %.3f / %.2f | %.2f | %.1f | %.1f |\n",
				r.Scenario.Name, r.Scenario.Title, r.floor(p50), r.floor(p99), r.broker(p50), r.broker(p99), r.Ratio(),
				r.bare(p50), r.bare(p99), r.broker(Sample.AllocsPerMessage), r.broker(Sample.MicrosPerMessage),
				r.floor(Sample.MicrosPerMessage))
		}
	}
}
