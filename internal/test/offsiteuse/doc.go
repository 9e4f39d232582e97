// Package offsiteuse tests what surrounds the chain of Options.Offsite: its options, the calls of a broker in an outage, clients, and
// what can happen to a directory between two runs. It has only tests.
package offsiteuse
