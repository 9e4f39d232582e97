package cli

import (
	"context"

	"github.com/boursemq/bourse/internal/diskhealth"
)

// openUnlessStopped calls open, and gives up with the error of ctx if open still runs long after ctx has ended. A supervisor restarts a
// process whose disk hangs, and the next process hangs on the same disk before it has a broker that could notice. Ending it is as safe as
// a crash.
func openUnlessStopped(ctx context.Context, open func() (Served, error)) (Served, error) {
	var served Served
	var err error
	opening, opened := context.WithCancel(context.Background())
	go func() { // ends with open, or with the process
		defer opened()
		served, err = open()
	}()
	select {
	case <-opening.Done():
	case <-ctx.Done():
		if pause(opening, diskhealth.HungAfter) {
			return Served{}, ctx.Err()
		}
	}
	return served, err
}
