package model

// StepActivity is what a queue knows of a released step.
type StepActivity struct {
	State     State   // 0: the queue does not have the step
	Limited   bool    // StateReady: a rate, Concurrency or message groups hold back all ready messages
	Suspended bool    // StateDelayed: it is a durable job that sleeps or awaits a signal
	Failures  int     // its failed deliveries
	Number    uint64  // of its message
	LastError string  // of the latest failed delivery
	Due       Instant // the end of its delay, or of the rate limit if Limited; 0: none

	Paused, NoConsumer bool // of the queue
	GroupPaused        bool // its message group is paused
}
