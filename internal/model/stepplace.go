package model

// PlaceKind says where a signal finds the job of a step.
type PlaceKind uint8

// Nodes send these values to each other.
const (
	PlaceNone      PlaceKind = iota // there is no such flow or step
	PlaceEnded                      // the step will not run again
	PlaceDead                       // its job is a dead letter
	PlaceHeld                       // the flow has its job
	PlaceSaved                      // its queue keeps the job for a retry
	PlaceReleased                   // the job is on its way to its queue, is in it, or has just left it
	PlaceReturning                  // a retry is bringing the job back
)

// StepPlace is where the job of a step is, as far as its flow knows. It is the result of a host call, which fixes the names of its fields.
type StepPlace struct {
	Kind    PlaceKind
	Queue   QueueID
	Run     int64
	Number  uint64 // of the message, if the job is saved or was replayed
	Resumes uint32 // of the flow, which tells one release of the step from the next
}
