package history

import (
	"fmt"
	"net/netip"
	"time"
)

// Event is one thing that a process has done or seen. The events of one process are in their order.
type Event struct {
	At      time.Time
	Process int // unique within a run
	Member  int // stays the same when the process is restarted
	Kind    Kind

	Queue    string `json:",omitzero"`
	Name     string `json:",omitzero"` // of a message, unless the kind says otherwise
	Consumer int    `json:",omitzero"` // numbers the subscriptions of a process; 0 if the end of this consumer is not reported
	Count    int    `json:",omitzero"` // Delivery.Deliveries, unless the kind says otherwise; 0 if unknown
	Failures int    `json:",omitzero"`
	Text     string `json:",omitzero"`

	Run  int    `json:",omitzero"` // identifies a call of the handler of a durable or timed job, within its process
	Call string `json:",omitzero"` // the name of a step, a sleep or a signal of that job; or the exclusive queue in which a message dies

	Group  int        `json:",omitzero"` // of Raft
	IP, To netip.Addr `json:",omitzero"`
	Quick  bool       `json:",omitzero"` // the confirm of this transient message waits for no other node
}

// Kind says what an event is about.
type Kind string

// The life of a message in one queue.
const (
	Tried     Kind = "tried"     // a publish begins; Text names the other message of its transaction, as "queue/name"
	Confirmed Kind = "confirmed" // it was confirmed, perhaps after several attempts, or it is due for another reason
	Refused   Kind = "refused"   // all attempts have failed with errors that rule out that it is stored
	Outlives  Kind = "outlives"  // the publish may outlive its queue, so that a resend is stored again in a new queue of that name
	Got       Kind = "got"       // a consumer has the message
	Fails     Kind = "fails"     // the consumer is about to nack or reject it
	Acks      Kind = "acks"      // the consumer is about to ack it
	Acked     Kind = "acked"     // Ack has returned nil in a plain Subscribe loop
	Done      Kind = "done"      // the ack is durable
	Found     Kind = "found"     // the message is in a queue that nobody consumes; Count is its shard
)

// Subscriptions and connections.
const (
	Unsubscribed Kind = "unsubscribed" // the subscription has ended, or Subscribe has failed
	Dials        Kind = "dials"        // servers will know the process by this name
	Connects     Kind = "connects"     // a client has opened a connection to the server To
	Reconnects   Kind = "reconnects"   // a client has opened a connection that is not its first
	Disconnected Kind = "disconnected" // an AMQP connection to the server To has ended, at an age of Count milliseconds
	Attaches     Kind = "attaches"     // a broker makes the consumer Call, for itself or for the client with this name
	Delivers     Kind = "delivers"     // a replica in Group has given a message to the consumer Call
)

// What the director does to a process, or to its member.
const (
	Runs       Kind = "runs"        // it starts on the machine IP, with the Role in Text
	Stops      Kind = "stops"       // it is about to end, or is told to leave its cluster
	Ended      Kind = "ended"       // it has ended
	Hindered   Kind = "hindered"    // a fault keeps the member from its work, although it may run
	Freed      Kind = "freed"       // that fault is over
	Outvoted   Kind = "outvoted"    // each group with replicas has a majority without all members that are outvoted in this episode
	Suspends   Kind = "suspends"    // it is about to be stopped by a signal
	Resumes    Kind = "resumes"     // it has been continued
	PowerFails Kind = "power-fails" // its disk loses what was not fsynced
	StepsClock Kind = "steps-clock" // the clock of a broker without replicas is set
	Breaks     Kind = "breaks"      // the route from IP to To has the Defect in Text, or works again
	Revived    Kind = "revived"     // queues that have lacked a majority for Count milliseconds were revived
	Settled    Kind = "settled"     // the messages of a Ledger that were confirmed Count milliseconds ago are due
	Healed     Kind = "healed"      // all members work
	Emptied    Kind = "emptied"     // the faults are over, the queues with consumers are empty, and the others have been read
)

// The findings of a process or of the director, each in Text.
const (
	Wrong  Kind = "wrong"  // it has seen what must not be
	Late   Kind = "late"   // a service has come late, or has been interrupted
	Hangs  Kind = "hangs"  // a wait has reached its limit, which ends the run
	Missed Kind = "missed" // a precondition does not hold
	Stalls Kind = "stalls" // a real process has not run for Count milliseconds from At on
)

// Rounds on queues that one process has to itself. The name of a message begins with that of its round.
const (
	Round   Kind = "round"   // the queues were deleted, and declared again
	Stored  Kind = "stored"  // a publish was confirmed; Count is the priority
	Full    Kind = "full"    // a publish was refused
	Never   Kind = "never"   // a publish was confirmed that has expired, or is not due in this round
	Came    Kind = "came"    // a delivery
	Nacked  Kind = "nacked"  // the delivery got a nack
	Waiting Kind = "waiting" // Count messages wait in a queue with RoundLength
	Unacked Kind = "unacked" // a consumer with RoundPrefetch holds Count messages
	Balance Kind = "balance" // Count is what has arrived, less what has gone and what is there
	Drained Kind = "drained" // the queues are empty, no call has failed, and the session is the same
)

// The settings of the queues of a round.
const (
	RoundRetries  = 1
	RoundLength   = 3
	RoundPrefetch = 2
)

// LetterBurst says that Count dead letters have arrived and were replayed, and that their process has checked their order.
const LetterBurst Kind = "letter-burst"

// The life of a durable job. Text is the value of a step or a signal, and is unique within a run.
const (
	Submitted Kind = "submitted" // its publish was confirmed
	Begins    Kind = "begins"    // a run of its handler begins, and has not read the journal yet; Count is the number of its deaths
	Executes  Kind = "executes"  // the function of a step is called
	Waits     Kind = "waits"     // Sleep or Await is about to be called, for Count milliseconds
	Returns   Kind = "returns"   // a call has returned a result
	Finishes  Kind = "finishes"  // the handler has reached its end

	Signals   Kind = "signals"   // a signal is about to be sent, and is repeated until it gets one of the next four answers
	Accepted  Kind = "accepted"  // nil
	TooLate   Kind = "too-late"  // durable.ErrTooLate
	Conflicts Kind = "conflicts" // durable.ErrConflict
	NoJob     Kind = "no-job"    // ErrNotFound
)

// The handlers of timed jobs and of long jobs.
const (
	Starts    Kind = "starts"    // a handler has a timed job
	Completes Kind = "completes" // it is about to return nil, and its context is live
	Loses     Kind = "loses"     // its context has ended, with the cause in Text
	Holds     Kind = "holds"     // the handler of the process's long job has started
	Cancelled Kind = "cancelled" // that handler was cancelled, with the cause in Text
)

// Topology and replication.
const (
	Binds       Kind = "binds"    // the process begins to change its binding, the name
	Bound       Kind = "bound"    // the call has returned; Count is 1 if the binding exists
	Asks        Kind = "asks"     // a publish begins that needs the binding
	Routed      Kind = "routed"   // Count is 1 if it has found the binding
	ScheduleRan Kind = "ran"      // the queue of the schedule has a message with this name
	State       Kind = "state"    // the name is "group/index", and Count a hash of the machine there
	Leads       Kind = "leads"    // the name is "group/term", and Count the node of the process, which leads Group
	Rises       Kind = "rises"    // Count must never fall for this name and member
	Opens       Kind = "opens"    // the node with this name is about to open its broker, and has no data until then
	Promotes    Kind = "promotes" // the node with this name is about to get a vote
	Moves       Kind = "moves"    // a replica is about to be removed at the end of its move
)

// The life of a canary, which shows whether nodes serve while a fault lasts. Check ignores these.
const (
	CanarySent      Kind = "canary-sent"      // its publish begins, and is repeated until it is confirmed
	CanaryConfirmed Kind = "canary-confirmed" // that has happened
	CanaryCame      Kind = "canary-came"      // a consumer has it
)

// Transient messages and exclusive queues, which a Ledger follows. The name of a message is that of its stream, a dot, and a rising number.
const (
	Sends   Kind = "sends"    // a publish begins that must reach Queue, or the queues of that exchange; Text is its Promise
	Sent    Kind = "sent"     // it was confirmed
	NotSent Kind = "not-sent" // or it has failed, with the error in Text; Queue is set if that exclusive queue was not found
	Listens Kind = "listens"  // the exclusive Queue is declared, and bound to the exchange with this name
	Heard   Kind = "heard"    // the only reader of Queue has the message
	Deaf    Kind = "deaf"     // that reader has learnt that its queue is lost, from the error in Text
	Closed  Kind = "closed"   // the process has shut its broker down, with the error in Text
)

// ByClient is the Count of a Sends or Deaf event of a client, also of one that speaks AMQP.
const ByClient = 1

// These steer the run. Check ignores them.
const (
	Served     Kind = "served"      // a call of the stream with this name has succeeded; At is when it began
	CallFailed Kind = "call-failed" // or it has failed, with the error in Text
	Owns       Kind = "owns"        // the process owns the shared directory
	Log        Kind = "log"         // Text is a log record
)

// began returns the beginning of the Count milliseconds that end with an event.
func (e Event) began() time.Time { return e.At.Add(-time.Duration(e.Count) * time.Millisecond) }

const timeFormat = "02 15:04:05.000"

// String returns the event as a line of a transcript.
func (e Event) String() string {
	line := fmt.Sprintf("%s m%d/p%d %s", e.At.Format(timeFormat), e.Member, e.Process, e.Kind)
	for _, text := range []string{e.Queue, e.Name, e.Call} {
		if text != "" {
			line += " " + text
		}
	}
	if e.To.IsValid() {
		line += fmt.Sprint(" to=", e.To)
	}
	for i, number := range []int{e.Run, e.Consumer, e.Count, e.Failures} {
		if number != 0 {
			line += fmt.Sprint([]string{" run=", " consumer=", " count=", " failures="}[i], number)
		}
	}
	if e.Text != "" {
		line += " " + e.Text
	}
	return line
}
