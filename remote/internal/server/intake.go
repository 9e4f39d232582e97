package server

import (
	"math"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// intake stops the deliveries to a consumer while its client has no connection. A job would otherwise wait out the lease of a worker that
// may be dead, beside an idle one. The deliveries that were never sent are requeued at their places, without a failure.
type intake struct {
	away  atomic.Bool // stored under consumer.attaching
	aside bool        // the client itself has suspended the consumer; guarded by consumer.attaching

	mu     sync.Mutex // held while the prefetch of a consumer with credit is proposed; guards window
	window [2]int32   // the last one that the client has set, beside consumer.prefetch
}

// waitLock is a lock that is held until the log answers. Its capacity is 1. A goroutine that waited for a sync.Mutex instead would stop the
// clock of a testing/synctest bubble, and the answer would never come.
type waitLock chan struct{}

func (l waitLock) Lock()   { l <- struct{}{} }
func (l waitLock) Unlock() { <-l }

// followConnection is called when the session has lost or regained its connection. It does not wait.
func (c *session) followConnection() {
	all := c.listConsumers(false)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range all {
		d.followConnectionLocked()
	}
}

func (d *consumer) followConnectionLocked() {
	if d.s.ending == nil {
		d.s.workers.Go(d.adjustIntake) // ends with the answer of the log
	}
}

// adjustIntake goes by the present state of the connection, so the order of concurrent calls does not matter.
func (d *consumer) adjustIntake() {
	d.attaching.Lock()
	defer d.attaching.Unlock()
	d.s.mu.Lock()
	away := !d.s.connected
	d.s.mu.Unlock()
	if d.closed.Load() || d.Err() != nil || d.intake.away.Swap(away) == away {
		return
	}
	switch {
	case d.credit:
		d.resendPrefetch()
		d.requeueUnsent()
	case away:
		d.undoUnsent()
	case !d.intake.aside:
		if err := d.Suspend(false); err != nil { // the consumer would stay idle for ever
			d.s.end(ending{reason: "a consumer cannot be resumed: " + err.Error(), orderly: true, keeps: true})
		}
	}
}

func (d *consumer) setPrefetch(cmd *protocol.Command, window int32) {
	d.intake.mu.Lock()
	defer d.intake.mu.Unlock()
	d.prefetch[side(cmd.Overlay)].Store(int32(cmd.Number))
	d.intake.window[side(cmd.Overlay)] = window
	if !d.intake.away.Load() {
		d.SetPrefetch(d.s.calling, cmd.Overlay, int32(cmd.Number), window, cmd.Sync)
	}
}

// resendPrefetch proposes the prefetch that the client has last set, or 0 while it is away.
func (d *consumer) resendPrefetch() {
	d.intake.mu.Lock()
	defer d.intake.mu.Unlock()
	for i := range 1 + side(d.hasOverlay.Load()) {
		n, window := d.prefetch[i].Load(), d.intake.window[i]
		if d.intake.away.Load() {
			n = 0
			window = 0
		}
		d.SetPrefetch(d.s.calling, i == 1, n, window, true)
	}
}

// requeueUnsent empties the buffer of a consumer with credit whose client is away.
func (d *consumer) requeueUnsent() {
	if !d.intake.away.Load() {
		return
	}
	unsent, _ := d.Take(nil, math.MaxInt) // with credit there is no error
	for i := range unsent {
		if d.screen != nil { // the client may not be entitled to it
			backend.Unacked{Consumer: d.Consumer, Ticket: unsent[i].Ticket}.Undo()
		} else {
			d.Requeue(unsent[i].Ticket)
		}
	}
}

// undoUnsent suspends a consumer without credit, and empties its buffer. The client has seen none of those messages, so they must not
// count as delivered, nor against a rate.
func (d *consumer) undoUnsent() {
	d.ExemptUnsent(true)
	defer d.ExemptUnsent(d.screen != nil)
	_ = d.Suspend(true) // after an error the queue delivers nothing anyway
	d.RequeueBuffered()
}
