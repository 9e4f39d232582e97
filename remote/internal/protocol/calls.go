package protocol

import (
	"reflect"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// Call is a request with arguments A and result R. Unless a comment says otherwise, it is the method of package backend with that name.
type Call[A, R any] struct{ Name string }

// Signatures has the argument and result types of all calls, by name.
var Signatures = map[string][2]reflect.Type{}

func newCall[A, R any](name string) Call[A, R] {
	Signatures[name] = [2]reflect.Type{reflect.TypeFor[A](), reflect.TypeFor[R]()}
	return Call[A, R]{name}
}

// The calls that change something.
var (
	PublishAtomic = newCall[Transaction, None]("publishAtomic")
	Purge         = newCall[Queue, int]("purge")
	Pause         = newCall[Pausing, None]("pause")
	Declare       = newCall[Declarations, None]("declare")
	Update        = newCall[Declarations, None]("update")
	Reconcile     = newCall[Reconciling, model.Reconciled]("reconcile")
	Delete        = newCall[Deleting, None]("delete")
	Change        = newCall[Changing, None]("change")
	Replace       = newCall[Replacing, bool]("replace")
	Replay        = newCall[Replaying, []backend.ReplayOutcome]("replay")
	Signal        = newCall[backend.JobSignal, None]("signal")
	Compact       = newCall[None, None]("compact")
	Disconnect    = newCall[Client, None]("disconnect")
	RemoveNode    = newCall[Node, None]("removeNode")
	CancelRemoval = newCall[Node, None]("cancelRemoval")
	SetVoters     = newCall[Voters, None]("setVoters")
	Rebalance     = newCall[Placing, None]("rebalance")
	PauseMoves    = newCall[Placing, None]("pauseMoves")
	PlanRevival   = newCall[Reviving, engine.RevivalPlan]("planRevival")
	Revive        = newCall[Reviving, None]("revive")

	// Reschedule is Change for model.ChangeReschedule.
	Reschedule = newCall[Changing, None]("reschedule")

	ControlSchedule  = newCall[model.ScheduleChange, None]("controlSchedule")
	ReleaseSchedules = newCall[Schedules, None]("releaseSchedules")

	EraseHistory = newCall[backend.Erasure, None]("eraseHistory")

	// ReportProblems replaces the job problems that the server lists for this session.
	ReportProblems = newCall[Problems, None]("reportProblems")

	// KeepOrigin is known to exactly those servers that know Transaction.Rows.
	KeepOrigin = newCall[None, None]("keepOrigin")

	// RenewToken replaces the token of the session by another with the same name.
	RenewToken = newCall[Renewing, TokenState]("renewToken")
)

// The queries.
var (
	Check      = newCall[Declarations, None]("check")
	Topology   = newCall[TopologyQuery, TopologyUpdate]("topology")
	Resolve    = newCall[Resolving, []string]("resolve")
	FindInbox  = newCall[Queue, Inbox]("findInbox")
	Browse     = newCall[backend.BrowseRequest, Page]("browse")
	Peek       = newCall[backend.Locator, backend.Browsed]("peek")
	Mark       = newCall[Queue, backend.Mark]("mark")
	Arrivals   = newCall[Following, backend.Arrivals]("arrivals")
	Track      = newCall[Tracking, backend.Tracked]("track")
	Watch      = newCall[Watching, backend.Tracked]("watch") // counts against MaxWatches
	Finished   = newCall[backend.FinishedRequest, backend.FinishedPage]("finished")
	Stats      = newCall[None, backend.Stats]("stats")
	QueueStats = newCall[Queue, *backend.QueueStats]("queueStats")
	Activity   = newCall[Queues, backend.Activity]("activity")
	Consumers  = newCall[Queue, []model.ConsumerStats]("consumers")

	Uploads      = newCall[None, backend.Uploads]("uploads")
	CurrentStats = newCall[Queue, backend.QueueStats]("currentStats")
	AwaitRoom    = newCall[None, None]("awaitRoom")               // counts against MaxWatches
	AwaitQueue   = newCall[Awaiting, model.QueueID]("awaitQueue") // likewise

	SearchJobs      = newCall[backend.JobSearch, backend.FoundJobs]("searchJobs")
	NeedLargeValues = newCall[None, None]("needLargeValues") // does nothing; a client of a4fbc666 asks

	// NeedSafeDefaults is also among Hello.Features if the client sends model.CatchUpSkip only for a schedule that asks for it.
	NeedSafeDefaults = newCall[None, None]("needSafeDefaults")

	// Locate says which node leads a queue, and whether the client can leave its session.
	Locate = newCall[Queue, Located]("locate")
	// Backup returns the next piece of a backup, and an empty one at its end.
	Backup = newCall[BackupPiece, []byte]("backup")
)

// The calls of consumers. The client numbers its consumers, so that deliveries can precede the answer to Attach. Each delivery of a Get has
// a consumer of its own.
var (
	Attach        = newCall[Attaching, backend.ConsumerInfo]("attach")
	Get           = newCall[Getting, Got]("get")
	Settle        = newCall[Settling, bool]("settle")
	AckAndPublish = newCall[AckedTransaction, None]("ackAndPublish")
	Extend        = newCall[Settling, model.Instant]("extend") // for a Get; Settlement.Pause is the extension
	Seen          = newCall[Seeing, bool]("seen")
	SaveProgress  = newCall[Progressing, None]("saveProgress")
	Progress      = newCall[Progressing, model.Progress]("progress")
	OpenJournal   = newCall[Recording, model.OpenedJournal]("openJournal")
	Record        = newCall[Recording, model.JournalEntry]("record")
	JournalValue  = newCall[Fetching, string]("journalValue")
	StandAside    = newCall[StandingAside, None]("standAside")
	Peers         = newCall[Consumer, PeerCount]("peers")
	CatchUp       = newCall[Consumer, None]("catchUp")
	Probe         = newCall[Probing, None]("probe")
	AwaitSteps    = newCall[Consumer, None]("awaitSteps")
	Stop          = newCall[Consumer, None]("stop")
	Cancel        = newCall[Consumer, None]("cancel")
	Resize        = newCall[Resizing, None]("resize")
	WatchDrain    = newCall[Consumer, None]("watchDrain") // backend.Consumer.Drain; counts against MaxWatches
	Close         = newCall[Closing, None]("close")
)

// The arguments and results of calls.
type (
	None      struct{}
	Queue     struct{ Queue string }
	Queues    struct{ Queues []string }
	Schedules struct{ Schedules []string }
	Client    struct{ ID string }
	Node      struct{ Node uint64 }
	Voters    struct{ Voters int }
	Consumer  struct{ Consumer uint64 }

	Transaction struct {
		Messages []model.Message
		First    model.MessageID
		Rows     []model.Stamp // see backend.WithRowStamps
	}
	Pausing struct {
		Queue  string
		Paused bool
	}
	Declarations struct{ All []model.Declaration }
	Reconciling  struct {
		All     []model.Declaration
		Options backend.ReconcileOptions
	}
	Deleting struct {
		All  []model.Declaration
		Only model.RemoveOnly
	}
	Changing struct {
		Locator backend.Locator
		Change  backend.Change
	}
	// Replacing and Replaying leave out the history of a message. The server reads it itself, so that a client cannot forge it.
	Replacing struct {
		Locator backend.Locator
		Ref     logapi.Ref
		Message model.Message // only Body, Headers and Timestamp count
	}
	Replaying struct{ Moves []backend.Locator }

	Located struct {
		Node, Leader uint64 // the server's node and the queue's leader; 0 if no node is nearer to the queue than another
		// Pinned is set if ending the session would end something else too, such as a consumer or an exclusive queue, or if a running call
		// may still create such a thing.
		Pinned bool
	}

	TopologyQuery struct {
		Have    string // a TopologyUpdate.Version
		Current bool   // asks for Backend.CurrentTopology
	}
	TopologyUpdate struct {
		Version string
		Encoded []byte          // topology.Topology.AppendFor; nil if the client has this version
		Own     []model.QueueID // the exclusive queues of this session
	}
	Resolving struct {
		Queue string
		Check bool // ignored; a client of a4fbc666 sets it
	}
	Inbox struct {
		First model.QueueID
		Count int
	}
	Page struct {
		Messages []backend.Browsed
		Next     backend.Cursor
	}
	Following struct {
		Queue, After string
		Limit        int
	}
	Tracking struct {
		Queue, ID string
		Durable   bool
	}
	Watching    struct{ Queue, ID string }
	BackupPiece struct {
		Backup       uint64 // numbered by the client
		First, Abort bool
	}

	Attaching struct {
		Consumer uint64
		Queue    string
		Options  backend.AttachOptions
		Lease    model.ClientLease // only from a server that relays for its own client, see Welcome.Relays
		// Grace is that of a backend.Graceful consumer, which then gets the event backend.HandOver. That is only for clients on a Unix
		// socket, who cannot claim their deliveries at the next owner of a bucket.
		Grace time.Duration
	}
	Getting struct {
		Consumer uint64
		Queue    string
	}
	Got struct {
		Info     backend.ConsumerInfo
		Settings model.QueueDef
		Delivery []byte // see AppendDelivery
	}
	Settling struct {
		Consumer   uint64
		Settlement backend.Settlement
	}
	AckedTransaction struct {
		Consumer uint64
		Ack      backend.AtomicAck
		Messages []model.Message
	}
	Seeing struct {
		Consumer uint64
		Queue    model.QueueID // for a Get, whose consumer ends when its delivery is settled
		ID       string
	}
	Progressing struct {
		Consumer uint64
		Ticket   backend.Ticket
		Progress model.Progress
	}
	Recording struct {
		Consumer uint64
		Ticket   backend.Ticket
		Write    model.JournalWrite // only for Record
	}
	Fetching struct {
		Consumer uint64
		Ticket   backend.Ticket
		Handle   string
	}
	StandingAside struct {
		Consumer uint64
		Aside    bool
	}
	Probing struct {
		Consumer uint64
		Overlay  bool
	}
	Resizing struct {
		Consumer uint64
		Prefetch int32
	}
	PeerCount struct {
		Count int
		Room  bool
	}
	Closing struct {
		Consumer uint64
		Lost     bool
		Leave    bool // see backend.Leased.Leave; only for a consumer with Attaching.Lease
	}
)

// Problems is the argument of ReportProblems.
type Problems struct{ Problems []model.JobProblem }

// Awaiting is the argument of AwaitQueue.
type Awaiting struct {
	Queue string
	Other model.QueueID
}

// Renewing is the argument of RenewToken.
type Renewing struct {
	Subject string
	Proof   []byte // see auth.Proof
}

// Reviving is the argument of PlanRevival and of Revive.
type Reviving struct {
	Queue string
	Plan  string
}

// Placing is the argument of Rebalance and of PauseMoves.
type Placing struct {
	Replicas int
	Paused   bool
}

const (
	// MaxMoves limits the messages in one Replay.
	MaxMoves = 2048
	// BaselineMoves is that limit in a server of a4fbc666, which refuses more with an InvalidError.
	BaselineMoves = 64
)
