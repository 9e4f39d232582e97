package prometheus

import "github.com/boursemq/bourse"

// ClientMetrics is what these clients add to a scrape.
func ClientMetrics(all []bourse.ClientStats) string {
	var t textWriter
	t.clients(all)
	return string(t.buf)
}

// ClusterMetrics is what a node of a cluster adds to a scrape. This module has no engine for one.
func ClusterMetrics(c bourse.ClusterStats) string {
	var t textWriter
	t.cluster(&c)
	return string(t.buf)
}

// FlowMetrics is what flows add to a scrape.
func FlowMetrics(s bourse.Stats) string {
	var t textWriter
	t.flows(&s)
	return string(t.buf)
}

// OffsiteMetrics is what a bucket adds to a scrape.
func OffsiteMetrics(o bourse.OffsiteStats) string {
	var t textWriter
	t.offsite(&o)
	return string(t.buf)
}

// ProblemMetrics is what these problems add to a scrape in which only the queue "mail" has its own series.
func ProblemMetrics(all ...bourse.JobProblem) string {
	var t textWriter
	t.jobProblems(all, map[string]*queueSeries{"mail": {}})
	return string(t.buf)
}
