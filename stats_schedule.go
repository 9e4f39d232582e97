package bourse

import "time"

// ScheduleStats is the state of one schedule. Its totals count from the declaration, and survive restarts and Update.
type ScheduleStats struct {
	Name string
	// Next is the time of the next fire. Zero: there is none, or its time zone is unknown. In the past: it is due or held.
	Next time.Time
	// Last is the scheduled time of the last fire. Zero: there was none yet.
	Last       time.Time
	Fired      uint64 // messages published
	Skipped    uint64 // missed fires that CatchUp skipped; at most 10,000 are counted for each gap
	Unroutable uint64 // fires whose message went to no queue
	// Waiting says why the fire that is due cannot happen yet, such as a full queue or an unknown time zone. The
	// schedule tries again by itself. Empty: nothing prevents it. With an Engine of several nodes, the one that fires
	// knows.
	Waiting string
	// NoRoute says why no queue would get the message of a run now, such as: queue "mial": not found. Such runs are dropped
	// and counted in Unroutable. Empty: the message reaches a queue.
	NoRoute string
	// Held says that a run is due and waits for the program to declare the schedule, see Options.ScheduleWait. In a cluster
	// only the node that runs the schedules knows.
	Held bool
}
