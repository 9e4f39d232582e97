package diskhealth

// State is the condition of a disk. Nodes send it to each other, and it is bourse.DiskStats.State, so the values never change.
type State string

// The states, from the best to the worst. The empty state counts as OK.
const (
	OK         State = "ok"
	Slow       State = "slow"        // its fsyncs take much longer than those of the other nodes
	ReadErrors State = "read_errors" // some data was unreadable or corrupt lately, while the disk as a whole works
	Failing    State = "failing"     // nothing can be read
	Hung       State = "hung"        // a call has not returned for HungAfter
)

// Sick reports whether the state is any other than OK.
func (s State) Sick() bool { return s != OK && s != "" }

// Unusable reports whether a broker cannot work on the disk.
func (s State) Unusable() bool { return s == Failing || s == Hung }

// Summary completes the sentence "the disk ...". It has no path, so that a public probe can show it.
func (s State) Summary() string {
	switch s {
	case Slow:
		return "is slow"
	case ReadErrors:
		return "has unreadable data"
	case Failing:
		return "cannot be read"
	case Hung:
		return "hangs"
	case OK:
	}
	return "works"
}

// Status is the state of a disk with its evidence.
type Status struct {
	State State
	Cause string // empty for OK
}

// Problem completes the sentence "the disk ..." with the cause and the remedy. It is empty for a disk that works.
func (s Status) Problem() string {
	if !s.State.Sick() {
		return ""
	}
	remedy := "Check the volume and the kernel's log"
	switch s.State {
	case Slow:
		remedy = "Other nodes lead its queues meanwhile. Check the volume and what else uses it"
	case Hung:
		remedy += ", and restart the process"
	case OK, ReadErrors, Failing:
	}
	return s.State.Summary() + ": " + s.Cause + ". " + remedy
}
