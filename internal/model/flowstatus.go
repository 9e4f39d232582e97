package model

// FlowState is the state of a flow as a whole.
type FlowState uint8

const (
	FlowRunning FlowState = iota
	FlowDone
	FlowFailed
	FlowCancelled
)

// FlowStatus describes a flow.
type FlowStatus struct {
	Number uint64 // higher for a later flow
	ID     string
	Run    int64
	FlowSettings
	State        FlowState
	Open         bool // its submitter has not added all steps yet
	Stopping     bool
	Began, Ended Instant
	Counts       []int // by StepState, without the callbacks
	Queues       []QueueID
	Forgotten    int  // done steps that were forgotten to save memory
	LostResults  bool // some of them had a result

	Outcome     FlowState // how it ends unless it is retried; FlowRunning: not decided yet
	Reason      FlowReason
	Deadline    Instant // when its Timeout passes; 0: never, or it has passed
	Resumed     int     // how often a retry or a skip has continued it
	Recoverable bool    // it can be retried, and its steps can be skipped
	Syncing     bool    // it waits for its queues to confirm that they have reported everything

	Attention FlowAttention
}

// StepState is the state of a step in its flow. The values are part of the format.
type StepState uint8

const (
	StepWaiting   StepState = iota // waits for other steps
	StepReleased                   // is on the way to its queue, or in it
	StepDead                       // was dead-lettered, and the flow waits for the replay
	StepReplayed                   // is in its queue again
	StepDone                       // this state and the following are final
	StepFailed                     // has died, and will not be replayed
	StepCancelled                  // was removed, or never released
	StepSkipped                    // was given up, or is a callback for another outcome
	StepStates
)

// Final reports whether a step in this state has ended.
func (s StepState) Final() bool { return s >= StepDone }

// Ran reports whether a step has certainly been in its queue and left it. An outcome that the queue has for its id is then that of the
// step.
func (s StepState) Ran() bool { return s == StepDone || s == StepDead }

// StepStatus describes a step.
type StepStatus struct {
	Name, Kind string
	Order      int // rises in the order in which the steps of a flow were added; 0 for a numbered step without dependencies
	Queue      QueueID
	State      StepState
	Parent     string
	Adds       bool // it is the parent of other steps
	After      []string
	Text       string // the result, or why it has ended
	Dropped    bool   // the text did not fit into MaxFlowResultBytes, or was forgotten
	Partial    bool   // After leaves out steps that were forgotten
	OnDead     StepPolicy
	Outcome    StepOutcome
}

// StepQuery selects the steps of a flow.
type StepQuery struct {
	Names  []string // if there are any, only these, in this order
	States uint8    // a bit for each StepState; 0: all
	Parent string   // if not "", only the steps that it has added
	From   uint64   // StepPage.Next of the previous page
}

// StepPage is one page of the steps of a flow. A page before the last may be empty.
type StepPage struct {
	Steps []StepStatus
	Next  uint64 // 0: there are no more
}
