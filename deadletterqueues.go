package bourse

import "github.com/boursemq/bourse/internal/topology"

func (b *Broker) deadLetterQueuesIn(t *topology.Topology) map[string][]string {
	return b.deadLetters.In(t)
}
