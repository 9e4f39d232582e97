package report

import (
	"fmt"
	"strings"

	"github.com/boursemq/bourse/bench/peers/internal/results"
)

// Describe returns a line with the version and the settings of a system.
func Describe(s *results.System) string {
	return strings.TrimPrefix(fmt.Sprintf("%s; %s; a confirm means: %s", s.Version, s.Settings, s.Confirm), "; ")
}

// Summarize returns a line with the figures of one round.
func Summarize(workload string, s results.Sample) string {
	switch workload {
	case results.Failover:
		return fmt.Sprintf("%s ms to the next confirm; all %s confirmed messages were consumed", number(s.Seconds*milli), count(s.Messages))
	case results.Declare:
		return number(s.Seconds) + " s"
	case results.Idle:
		return number(results.BytesEach(s)/1000) + " KB per connection"
	case results.Backlog:
		return fmt.Sprintf("filled %s at %s/s, drained %s at %s/s, %s MiB",
			count(s.Messages), number(results.Rate(s)), count(s.Drain.Messages), number(results.DrainRate(s)), number(peakMemory(s)*mib))
	}
	line := fmt.Sprintf("%9s/s, CPU %s µs (server %s), %s cores, %.1f s", number(results.Rate(s)), number(results.CPU(s)*micro),
		number(results.ServerCPU(s)*micro), number((s.ClientCPU+s.ServerCPU)/s.Seconds), s.Seconds)
	if l := s.Latency; l != nil {
		line += fmt.Sprintf(", p50 %s, p99 %s, p99.9 %s, mean %s ms",
			number(l.P50*milli), number(l.P99*milli), number(l.P999*milli), number(l.Mean*milli))
	}
	if s.Published > 0 {
		line += fmt.Sprintf(", enqueued %s/s", number(results.PublishRate(s)))
	}
	if s.Fsyncs > 0 {
		line += fmt.Sprintf(", %s fsyncs", count(int(s.Fsyncs)))
	}
	return line
}

func peakMemory(s results.Sample) float64 {
	var peak int64
	for _, p := range s.Memory {
		peak = max(peak, p.Bytes)
	}
	return float64(peak)
}
