package killtest

import (
	"time"

	"github.com/boursemq/bourse/outbox"
)

// instanceVariable holds the config of a process that is an instance.
const instanceVariable = "BOURSE_KILLTEST_INSTANCE"

type config struct {
	Instance int // counts the processes of a run, from 1
	Dialect  outbox.Dialect
	Driver   string
	DSN      string
	Setup    setup
	Broker   string // a directory or a socket
}

// setup says how the instances get their broker.
type setup string

const (
	server      setup = "server"      // one broker in the test's process, which survives
	shared      setup = "shared"      // one directory with remote.Share, whose owner is killed like any instance
	unconnected setup = "unconnected" // a directory for each
)

// command is a line on the standard input of an instance.
type command struct {
	Run    *transaction `json:",omitempty"`
	Arm    point        `json:",omitempty"` // the next goroutine that reaches the point reports trapped, and waits
	Disarm bool         `json:",omitempty"` // removes the trap, and lets that goroutine go on
	Drain  bool         `json:",omitempty"` // asks for the event drained
}

// transaction is the plan of one database transaction.
type transaction struct {
	ID       int
	Style    style
	Jobs     []job
	Hold     time.Duration // between its inserts and its end
	Rollback bool
}

// style is the way in which a transaction is made.
type style string

const (
	transact  style = "Transact"
	ownCommit style = "Box.Tx"
	nativePgx style = "pgx"
)

// job holds the arguments of a job.
type job struct {
	ID        int
	Key       int           `json:",omitempty"` // not 0: the job is unique by this key
	Group     int           `json:",omitempty"` // not 0: its transaction locks the group's row, which gives the job its Position
	Position  int           `json:",omitempty"`
	Delay     time.Duration `json:",omitempty"`
	NotBefore int64         `json:",omitempty"` // the end of the delay, in Unix milliseconds
	FailFirst bool          `json:",omitempty"` // its first attempt fails inside Once, after the effect
}

// point is a place in an instance where a fault can strike.
type point string

const (
	anywhere     point = ""
	afterEnqueue point = "between enqueue and commit"
	afterCommit  point = "after a commit"
	afterRead    point = "between the relay's read and publish"
	beforeDelete point = "between the relay's publish and delete"
	afterDelete  point = "after the relay's delete"
	insideOnce   point = "inside Once"
	beforeAck    point = "between a handler's commit and ack"
)

// event is a line that an instance writes. All instances share one pipe, so the events have one order, and a kill loses none.
type event struct {
	Instance  int
	Kind      eventKind
	Tx        int    `json:",omitempty"`
	Job       job    `json:",omitzero"`
	MessageID string `json:",omitempty"`
	Count     int    `json:",omitempty"`
	Text      string `json:",omitempty"`
}

type eventKind string

const (
	begun      eventKind = "begun"       // Tx has not inserted anything yet
	enqueued   eventKind = "enqueued"    // Job is in Tx, under MessageID
	committing eventKind = "committing"  // Tx has not committed yet
	committed  eventKind = "committed"   // Tx
	rolledBack eventKind = "rolled back" // Tx, as planned
	failed     eventKind = "failed"      // Tx, with the error Text; it may have committed
	relayed    eventKind = "relayed"     // the instance has deleted rows of the outbox
	arrived    eventKind = "arrived"     // a handler has started on Job, with MessageID
	skipped    eventKind = "skipped"     // Once has not run its function for Job, in its delivery number Count
	trapped    eventKind = "trapped"
	drained    eventKind = "drained" // the broker was empty at some time after the command Drain
	wrong      eventKind = "wrong"   // Text describes a violation that the instance has seen itself
)
