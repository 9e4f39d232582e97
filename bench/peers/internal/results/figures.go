package results

import "slices"

// A Metric derives one number from a sample. It returns 0 if the sample does not have it.
type Metric func(Sample) float64

// Rate is the throughput in messages per second.
func Rate(s Sample) float64 { return over(float64(s.Messages), s.Seconds) }

// PublishRate is the throughput of the publishers, in a workload whose handlers may fall behind.
func PublishRate(s Sample) float64 { return over(float64(s.Published), s.Seconds) }

// Seconds is the duration of the sample.
func Seconds(s Sample) float64 { return s.Seconds }

// CPU is the CPU seconds per message of all processes.
func CPU(s Sample) float64 { return over(s.ClientCPU+s.ServerCPU, float64(s.Messages)) }

// ServerCPU is the CPU seconds per message of the servers alone.
func ServerCPU(s Sample) float64 { return over(s.ServerCPU, float64(s.Messages)) }

// Mean is the mean latency in seconds.
func Mean(s Sample) float64 { return s.latency().Mean }

// P50 is the median latency in seconds.
func P50(s Sample) float64 { return s.latency().P50 }

// P99 is the 99th percentile of the latency.
func P99(s Sample) float64 { return s.latency().P99 }

// P999 is the 99.9th percentile of the latency.
func P999(s Sample) float64 { return s.latency().P999 }

// DrainRate is the throughput while a backlog is drained.
func DrainRate(s Sample) float64 {
	if s.Drain == nil {
		return 0
	}
	return Rate(*s.Drain)
}

// BytesEach is the growth of the server's memory for each message or connection.
func BytesEach(s Sample) float64 {
	if len(s.Memory) == 0 {
		return 0
	}
	last := s.Memory[len(s.Memory)-1]
	return max(0, over(float64(last.Bytes-s.Memory[0].Bytes), float64(last.Count)))
}

// BaseMemory is the server's memory before the first message or connection, in bytes.
func BaseMemory(s Sample) float64 {
	if len(s.Memory) == 0 {
		return 0
	}
	return float64(s.Memory[0].Bytes)
}

func (s Sample) latency() Latency {
	if s.Latency == nil {
		return Latency{}
	}
	return *s.Latency
}

func over(a, b float64) float64 {
	if b == 0 {
		return 0
	}
	return a / b
}

// Rounds returns a metric for each round of a workload. s may be nil.
func (s *System) Rounds(workload string, m Metric) (all []float64) {
	if s != nil {
		for _, sample := range s.Samples[workload] {
			all = append(all, m(sample))
		}
	}
	return all
}

// Median returns the median of a metric over the rounds of a workload, or 0 if there are none.
func (s *System) Median(workload string, m Metric) float64 { return median(s.Rounds(workload, m)) }

func median(all []float64) float64 {
	if len(all) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(all))
	return (sorted[(len(all)-1)/2] + sorted[len(all)/2]) / 2
}
