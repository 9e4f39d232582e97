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
