package remote

// Action is what a client wants to do.
type Action string

// The actions. Every client that may connect can read the declarations and the statistics of queues. Content that it may not see reads
// "(withheld by bourse)".
const (
	// Connect is checked for each connection.
	Connect Action = "connect"
	// Publish is needed on the exchange of a message, or for the default exchange on its queue. It is also needed on the target of a
	// binding, a schedule, an alternate exchange or Queue.DeadLetter, on the queue of an Edit, and on the queue to which Replay moves a
	// message. It allows Status, Wait, GroupStats and durable.Signal.
	Publish Action = "publish"
	// Consume is needed on a queue to subscribe, browse, purge, cancel, abort, promote, edit or replay, and on the source exchange of a
	// binding. Together with Configure it is needed to change the DeadLetter of a queue or the Alternate of an exchange that exists. It
	// allows Status. It is also needed to reschedule, to read or erase the history, and for LargestGroups and ConfiguredGroups. It
	// shows the messages of the schedules for that queue. A new queue or exchange needs it if the client could read its DeadLetter or
	// Alternate. Backup needs it on every queue, and a delay queue on every queue behind its exchange. A message in
	// bourse.ParkingQueue also needs it on the queue where it last died.
	Consume Action = "consume"
	// Configure is needed on a queue, exchange or schedule to declare, update or delete it, on a queue or schedule to pause it, and on a
	// schedule to run it, together with Publish on its target. Pausing or limiting a message group needs it on the queue.
	Configure Action = "configure"
	// Administer is needed for Backup, Compact, Disconnect, RemoveNode, CancelRemoval, SetVoters, Rebalance, PauseMoves, PlanRevival,
	// Revive, Stats.Clients, and Reconcile with Prune or Version; also for a flow whose queues were all deleted.
	Administer Action = "administer"
	// Impersonate is needed to publish, schedule or edit a message whose AMQP property user-id is not the client's name. It is for relays,
	// such as an AMQP listener on a broker from this package.
	Impersonate Action = "impersonate"
	// Bind is asked only with ServerOptions.AMQPRules, in place of Publish on the target of a binding. Status needs it beside Publish.
	Bind Action = "bind"
)

// Access is the request that ServerOptions.Authorize decides. For Connect, Administer and Impersonate the last three fields are empty, and
// otherwise one of them is set.
type Access struct {
	Client string // the name in its token, or that of its certificate; empty only on a Unix socket
	Action Action

	Queue    string // for a shard, the name of its queue
	Exchange string
	Schedule string
}
