// Package offsite holds the tests of continuous backup, which run whole brokers on a simulated disk and a simulated bucket. It has only
// tests, and nearly all of them run in virtual time. The files use_* test what surrounds the chain: the options, the calls of a broker in
// an outage, clients, and what can happen to a directory between two runs.
//
// `go test` runs a few seeds of the simulation. This runs many fresh ones:
//
//	.ci/check storage/offsite CHAINS=500
package offsite
