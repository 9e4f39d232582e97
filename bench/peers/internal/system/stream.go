package system

import (
	"errors"
	"strconv"

	"github.com/boursemq/bourse/bench/peers/internal/workload"
)

// queueNames spares the clients an allocation for each message.
var queueNames = func() (names [workload.MaxQueues]string) {
	for i := range names {
		names[i] = "w" + strconv.Itoa(i)
	}
	return names
}()

// stream implements Client.Stream for a call that returns a future confirm. next must copy or allocate if publish keeps the body.
func stream[C any](next func([]byte) []byte, publish func([]byte) (C, error), wait func(C) error) error {
	var ring [workload.InFlight]C
	n := 0
	for body := next(nil); body != nil; body = next(body) {
		confirm, err := publish(body)
		if err != nil {
			return err
		}
		ring[n%len(ring)] = confirm
		n++
		if n >= len(ring) {
			if err := wait(ring[n%len(ring)]); err != nil {
				return err
			}
		}
	}
	for i := max(0, n-len(ring)+1); i < n; i++ {
		if err := wait(ring[i%len(ring)]); err != nil {
			return err
		}
	}
	return nil
}

// startEach implements Client.Consume for a call that starts the consumer of one queue.
func startEach(n int, start func(queue int) (stop func() error, err error)) (func() error, error) {
	var stops []func() error
	stop := func() error { return concurrently(len(stops), func(i int) error { return stops[i]() }) }
	for queue := range n {
		one, err := start(queue)
		if err != nil {
			return nil, errors.Join(err, stop())
		}
		stops = append(stops, one)
	}
	return stop, nil
}

// concurrently calls f for 0 to n-1, and waits for all calls.
func concurrently(n int, f func(i int) error) (err error) {
	errs := make(chan error)
	for i := range n {
		go func() { errs <- f(i) }() // awaited below
	}
	for range n {
		err = errors.Join(err, <-errs)
	}
	return err
}
