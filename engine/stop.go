package engine

import (
	"errors"
	"time"
)

// The limits and the default of StopOptions.For.
const (
	MinStopReservation     = 5 * time.Second
	DefaultStopReservation = time.Minute
	MaxStopReservation     = time.Hour
)

// StopOptions configures Broker.ReserveStop.
type StopOptions struct {
	// For is how long the reservation lasts: 1 minute by default, 5 seconds to 1 hour. The node must have begun to shut down by then.
	For time.Duration
	// NoWait makes the call fail with ErrNotSafeToStop instead of waiting for other nodes.
	NoWait bool
}

// StopReservation is the permission to stop a node. One of its fields is set.
type StopReservation struct {
	For      time.Duration // how long the other nodes count this one as down, from the return of the call
	Needless string        // why nothing had to be reserved, as in a single process
}

// ErrNotSafeToStop means that a node has not got a reservation yet, because a majority needs it. Ask again.
var ErrNotSafeToStop = errors.New("bourse: not safe to stop")

// StopState says whether a member has called Broker.ReserveStop. It is empty if it has not.
type StopState string

// The states of a member that wants to stop.
const (
	StopWaiting  StopState = "waiting"  // for its turn
	StopReserved StopState = "reserved" // it may stop, and the others count it as down
)
