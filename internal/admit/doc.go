// Package admit applies backpressure to publishers, to keep a broker within its limits on unconfirmed publishes and on memory. It starts no
// goroutine, and its locks are leaves.
//
//   - gate.go: the limit on unconfirmed publishes, and the queue of waiting publishers
//   - memory.go: the memory limit
//   - caches.go: memory that is given up when anything else needs it
//   - handlers.go: the reserve for the publishes of handlers
//   - handlerwaits.go: the waits of handlers at full queues, which must not form a cycle
//   - stall.go: what happens when memory stays full
//   - shares.go: the share of each queue in memory
//   - overfull.go: the limit of one node for the publishers of the others
//   - outage.go: the allowance for short queues while failed jobs fill the memory
//   - alarm.go: telling a broker that the memory limit is reached
//   - pool.go: one memory limit for several brokers
//   - fullqueues.go: the limit on publishes that wait at full queues
package admit
