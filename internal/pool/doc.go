// Package pool runs the handlers of Work: concurrency, weights, timeouts and deadline extension. It sees queues only through package
// backend. It never runs more handlers than Concurrency, settles each delivery at most once, and does not count a failure for a handler
// that stopped because its Work did.
//
// A call of Broker.Work has one Work for each session, one after the other. They share its slots, one for each handler.
//
// A Work has one lane, a consumer, for each queue or shard. A free handler gets its next job from the pool if the prefetch is the default,
// from turns if the prefetch is explicit and there are several lanes, and otherwise from the only lane.
//
// A Work has one goroutine per handler, one that waits for those, and with a pool one for pool.dispatch. Work.spawn starts short-lived
// ones that wait for a log. Timers run on the clock's goroutines, and a lane's Listener methods on the backend's.
//
// The lock order is pool.stepping, credit.sending, pool.mu or turns.mu, the backend's locks, Work.mu, handlerContext.mu. No handler runs
// under a lock.
//
// Files:
//   - workers.go: starting, restarting and draining the calls of Work of a broker
//   - work.go: one Work, from subscribing to graceful shutdown
//   - slots.go: Concurrency across sessions; handlers that outlive their Work
//   - lane.go, receiver.go: one consumer and its events; blocking receives
//   - handler.go, outcome.go: calling a handler and settling its delivery; what its error means
//   - context.go: a handler's context and timeout
//   - lease.go: ack, nack, reject and extend for one delivery
//   - autoextend.go: extending ack deadlines while handlers run
//   - unknownkind.go: backoff and hand-over for jobs that this process has no handler for
//   - weights.go: weighted fair order of queues
//   - pool.go, plan.go, credit.go: the default prefetch: dispatching deliveries, choosing the next queue, the prefetch of each queue
//   - turns.go: choosing the next queue with an explicit prefetch
package pool
