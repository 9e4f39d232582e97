// Package pool runs the handlers of Work: concurrency, weights, timeouts and the extension of ack deadlines. It sees queues only through
// package backend. It never runs more handlers than Concurrency, and settles each delivery at most once. It counts no failure for a handler
// that stopped because its Work did, unless it had overrun its timeout.
//
// The package also serves consumers without handlers. Every bourse.Delivery is settled through an Unacked, so the ack or nack of a plain
// Subscription or of Get passes through unacked.go too, on its way to backend.Consumer.
//
// In a cluster, a call of Broker.Work subscribes again whenever its node gets a new session. It has one Work for each session, one after
// the other. They share the call's slots, of which each handler holds one.
//
// A Work has one subscription for each queue or shard. A free handler gets its next job in one of three ways: from the pool if the prefetch
// is the default or automatic, from turns if it is explicit and there are several subscriptions, and otherwise from the only subscription.
//
// # Goroutines and locks
//
// A Work has one goroutine for each handler, one that waits for those, with a pool one for pool.dispatch, and with
// WaitForQueue one follower for each queue. Work.spawn also starts short-lived goroutines that wait for a log. Timers run on the clock's
// goroutines, and the Listener methods of a subscription on the backend's.
//
// The lock order is pool.stepping, credit.sending, pool.mu or turns.mu, the backend's locks, Work.mu, the collector's lock,
// handlerContext.mu or watchdog.mu. No handler runs under a lock.
//
// # Files
//
//   - workers.go: starting, restarting and draining the calls of Work of a broker
//   - work.go: one Work, from subscribing to graceful shutdown
//   - testclock.go: what a TestClock waits for before it advances
//   - waitforqueue.go: queues that join and leave a running Work
//   - concurrency.go: Concurrency across sessions; handlers that outlive their Work
//   - subscription.go, receiver.go: one consumer and its events; blocking receives
//   - subscriber.go: the consumers of a bourse.Subscription, one for each session
//   - handler.go, outcome.go: calling a handler and settling its delivery; what its error means
//   - attempt.go: the start of a handler and the stack of its panic, for a history
//   - handlercontext.go: a handler's context and timeout
//   - runner.go, watchdog.go: the job of each handler goroutine; reporting handlers that outlive their contexts
//   - hung.go: finding a pool whose handlers are all hung, for the liveness probe
//   - interruption.go: settling the jobs whose handlers a stop has cut short
//   - runningcopy.go: not starting a job that is still running
//   - latesuccess.go: not repeating a job that has succeeded late
//   - unacked.go: ack, nack, reject and extend for one delivery
//   - autoextend.go, committing.go: extending ack deadlines while handlers run; while they wait for AckAndPublish
//   - returntime.go: the time to return for a handler without a timeout
//   - many.go: what package collect needs for the calls of Kind.HandleMany
//   - suspend.go: ending a delivery by suspending its durable job
//   - unknownkind.go: backoff and hand-over for jobs that this process cannot run
//   - weights.go: the weighted fair order of queues
//   - pool.go, credit.go, creditplan.go: the default prefetch: dispatching deliveries; the prefetch of one queue; dividing it among queues
//   - lookahead.go, lookaheadsize.go, roundtrip.go: the automatic prefetch of a pool; how far it looks ahead; measuring a commit
//   - warmhandler.go, waitmeter.go: waking the handler that ran last; noticing that handlers mostly wait for round trips
//   - explicitprefetch.go: choosing the next queue with an explicit prefetch
package pool
