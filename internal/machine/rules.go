package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Rules is the version of a machine's behaviour. A log must replay exactly as it ran, and all replicas must agree. So each change of
// behaviour gets a new version, which takes effect at a CmdRules in the log. Releases that lack the version refuse that command.
//
// A broker only raises the rules: a single process to RulesLatest when it opens, and a cluster to RulesBaseline, and further as its
// features start. Older logs of single processes also lower them, so existing state is maintained under any version.
//
// A new queue setting whose zero value behaves as before needs no branch on the version, since no earlier log has that setting.
type Rules uint8

const (
	// RulesFirst is where every log begins.
	RulesFirst Rules = iota
	// RulesJobs adds:
	//
	//   - Dedup remembers generated ids too (duplicates.go).
	//   - An unacked message that is cancelled keeps its place in its message group (groups/hold.go).
	//   - An update that switches off Dedup, Inbox or Status keeps what they remember (disabledsettings.go).
	//   - A message that has failed keeps its last error (status/lasterror.go).
	//   - A release with the pause NotStarted does not count against Rate (ratelimit.go).
	RulesJobs
	// RulesClients changes no command. It says that all replicas can read a message with a Stamp (dedup/senders.go).
	RulesClients
	// RulesSeals says that all replicas know the commands of deleteif.go. A publish waits behind those that a seal has blocked.
	RulesSeals
	// RulesWorkflows says that all replicas know flows, and the options and commands for single jobs that came with them.
	RulesWorkflows
	// RulesPlacement changes no command. It says that all replicas can read Settings.Replicas and Grouping.Replicas.
	RulesPlacement
	// RulesAMQP changes no command. It says that all replicas know the properties of messages, and the settings and commands for package
	// amqp.
	RulesAMQP
	// RulesTimers lets timers that are late take effect in the order of their times (downtime.go).
	RulesTimers
	// RulesFlowChecks restarts the timeout of open flows after an outage (flows.go), and says that all replicas can read StepChecks.
	RulesFlowChecks
	// RulesLookahead changes no command. It says that all replicas know CmdLookahead.
	RulesLookahead
	// RulesDurable says that all replicas know journals and signals, and gives new flows their behaviour after a failure.
	RulesDurable
	// RulesSessions says that all replicas know the leases of clients (clientlease.go). A message that dies with its consumer gets a note.
	RulesSessions
	// RulesAMQPParity says that all replicas know the settings that complete RabbitMQ's behaviour, such as StrictLimits.
	RulesAMQPParity
	// RulesNamedNodes changes no command. It records that the cluster has started the feature named_nodes.
	RulesNamedNodes
	// RulesTenants says that all replicas know the controls of message groups. A replay into its own queue keeps strict limits.
	RulesTenants
	// RulesTaggedState writes snapshots with taggedLayout, says that all replicas can read tagged settings, and adds:
	//
	//   - Steps, edited messages and suspended jobs count against a strict MaxBytes as other messages do, and a message whose body was not
	//     measured causes no eviction (bodysizes.go).
	//   - A replayed message holds its unique id again, and is refused while a duplicate holds it (duplicates.go).
	//   - A saved step keeps its level under QuorumPriorities, and an edited message is listed under its new kind.
	//   - Messages count their crashes, and suspects are separated (crashes.go). A repeated missed deadline may be a crash (crashes.go).
	//   - A failing consumer ranks behind the others (ledger/failing.go), and AMQP consumers are served in turn (ledger/consumerset.go).
	//   - The answer to a publish names the queues for unique messages that have added it (publish.go).
	//   - A flow hears of each attempt of a step that was cut short (flowrecovery.go).
	//   - A flow keeps waiting for the handler of a cancelled step when its consumer is claimed (clientlease.go).
	//   - A full target of a dead letter holds up no other (deadletter.go), and ParkingQueue can be updated.
	//   - In a quorum queue, an active AMQP consumer is replaced by one of a higher priority (ledger/singleactive.go).
	//   - A schedule remembers a run that it has missed (schedules.go).
	//   - The pruning of a CmdReconcile keeps the AutoDelete exchanges that the command uses (preparetopology.go).
	//   - Dying messages do not count against a dead letter that returns to their queue, or that finds it stuck (maxlength.go).
	RulesTaggedState
	// RulesOutages keeps the time without a quorum from ending leases and ack deadlines (outage.go). It also lets a cluster record the
	// attempts that a shutdown has interrupted (jobhistory.go), and says that all replicas can read Grouping.PerNode. A queue evicts
	// no message of a repaired backlog (repairlimits.go).
	RulesOutages
	// RulesResilience says that all replicas know CmdCutOff (cutoff.go) and CmdRest (resting.go), and local queues (package
	// topology).
	RulesResilience
	// RulesSafeDefaults adds:
	//
	//   - A message expires on time in a backoff too (messagettl.go).
	//   - A quorum queue with strict priorities has a default priority (priority.go).
	//   - A message that no AMQP client could read is parked despite DeadLetter.Discard (deadletter.go).
	//   - A replayed or retried job makes its queue evict nothing (maxlength.go, flowrecovery.go).
	//   - A step that is lost cancels only the steps that depend on it, if its flow waits for replays (flowgraph/dependents.go).
	//   - A signal that repeats the last value while a saved job waits again has an answer of its own (flowrecovery.go).
	//   - The first machine keeps the time of the last erasure (jobhistory.go).
	//   - The publish of a handler may exceed the limits of a queue with Block (maxlength.go, transaction.go).
	//   - A queue for unique messages does not record the stamp of an outbox's row that it drops (publish.go).
	//   - A queue keeps the order of its deaths (deathorder.go), and all replicas know CmdNextTransfer and CmdNextMove.
	//   - A leader to which its group was handed over renews no lease of a client (leadership.go).
	RulesSafeDefaults

	// RulesBaseline is the lowest version under which a broker takes calls. Lower versions only replay old logs.
	RulesBaseline = RulesResilience
	// RulesLatest is the highest version that this release knows.
	RulesLatest = RulesSafeDefaults
	// RulesAlone is the version under which single processes wrote their logs before RulesSafeDefaults. Only their replay needs it.
	RulesAlone = RulesTaggedState
)

// featureOfRules has the feature that all members of a cluster need for each version. A new version gets a new engine.Feature.
var featureOfRules = engine.Features()

// RulesOf returns the highest version that needs no other features than these.
func RulesOf(features []engine.Feature) (r Rules) {
	for r < RulesLatest && slices.Contains(features, featureOfRules[r+1]) {
		r++
	}
	return r
}

// Features returns the features that the log of a cluster has enabled, oldest first.
func (m *Machine) Features() []engine.Feature {
	if !m.Shared {
		return nil
	}
	return slices.Clone(featureOfRules[:m.rules+1])
}

// AppendTo appends the command that switches a machine to r. It carries no time, because it precedes the command that relates the clock of
// a new session to that of the machine.
func (r Rules) AppendTo(dst []byte, _ model.Instant) []byte {
	return append(model.AppendHeader(dst, model.CmdRules, 0), byte(r))
}

func decodeRules(r *wire.Reader) Rules {
	rules := Rules(r.Byte())
	if !rules.isKnown() {
		r.Fail()
	}
	return rules
}

// Rules returns the version that m follows.
func (m *Machine) Rules() Rules { return m.rules }

// GroupsPerNode reports whether the cluster had no queue before RulesOutages, and so has one Raft group for each node by default.
func (m *Machine) GroupsPerNode() bool { return m.groupsPerNode }

// maySwitchTo reports whether a CmdRules takes effect. Only old logs have one that lowers the rules of a single process.
func (m *Machine) maySwitchTo(r Rules) bool {
	if m.Shared {
		return r > m.rules // the command of a former leader may come late
	}
	return r.writesTaggedLayout() || !m.rules.writesTaggedLayout() || !m.hasTaggedState()
}

// hasTaggedState reports whether m has state that only taggedLayout can hold, or that earlier rules would harm.
func (m *Machine) hasTaggedState() bool {
	return slices.ContainsFunc(m.Order, func(q *Queue) bool {
		return q.sparesUnmeasured() || q.hasMeasuredSteps() || q.hasTaggedSection()
	})
}

// SetRules does what a CmdRules does. Call it directly only for a machine whose commands are never replayed.
func (m *Machine) SetRules(r Rules) {
	if r.startsGroupsPerNode() && !m.rules.startsGroupsPerNode() && m.Role == RoleMetadata {
		m.groupsPerNode = m.Topology.NextID() == model.ParkingID+1
	}
	m.rules = r
	if !r.remembersMissedRuns() {
		m.dropMissedRuns()
	}
	for _, q := range m.Order {
		if q.rules.storesRedeliveries() != r.storesRedeliveries() { // each replica has counted from another moment
			q.redeliveries = 0
		}
		q.rules = r
		q.orderConsumers()
		abandon(&q.prepared.update) // what an update keeps depends on the rules
		if q.lifetime.begun || q.doomed != nil {
			m.arm(q) // and so does what is due
		}
	}
}

// Each meaning that a version has for the machine has a name below, and the machine's other files ask for the meaning.

// refundsUnstarted reports whether a release with the pause NotStarted returns its tokens to the rate limits.
func (r Rules) refundsUnstarted() bool { return r >= RulesJobs }

// remembersGeneratedIDs reports whether Dedup remembers generated ids too.
func (r Rules) remembersGeneratedIDs() bool { return r >= RulesJobs }

// retainsDisabledSettings reports whether Dedup, Inbox and Status keep their data when an update switches them off.
func (r Rules) retainsDisabledSettings() bool { return r >= RulesJobs }

// holdsGroupsOfCancelled reports whether a cancelled delivery keeps blocking its message group.
func (r Rules) holdsGroupsOfCancelled() bool { return r >= RulesJobs }

// keepsLastErrors reports whether a message that has failed keeps its last error.
func (r Rules) keepsLastErrors() bool { return r >= RulesJobs }

// ordersPublishesBehindSeal reports whether a publish waits behind those that a seal has blocked.
func (r Rules) ordersPublishesBehindSeal() bool { return r >= RulesSeals }

// ordersLateTimers reports whether timers that are late take effect in the order of their times.
func (r Rules) ordersLateTimers() bool { return r >= RulesTimers }

// restartsOpenFlows reports whether the timeout of open flows restarts after an outage.
func (r Rules) restartsOpenFlows() bool { return r >= RulesFlowChecks }

// recoversFlows reports whether new flows can be retried, and queues tell them where the jobs of their steps go.
func (r Rules) recoversFlows() bool { return r >= RulesDurable }

// notesLostConsumer reports whether a message that dies with its consumer gets a note.
func (r Rules) notesLostConsumer() bool { return r >= RulesSessions }

// undoesUnsent reports whether a delivery that was never sent to its client does not count.
func (r Rules) undoesUnsent() bool { return r >= RulesAMQPParity }

// allowsManyConsumers reports whether a queue may have MaxConsumers consumers, and not only MaxConsumersFirst.
func (r Rules) allowsManyConsumers() bool { return r >= RulesAMQPParity }

// replayKeepsStrictLimits reports whether a message that is replayed into its own queue counts correctly against strict limits.
func (r Rules) replayKeepsStrictLimits() bool { return r >= RulesTenants }

// measuresAllBodies reports whether a strict MaxBytes counts the bodies of steps, edited messages and suspended jobs as it does others.
func (r Rules) measuresAllBodies() bool { return r >= RulesTaggedState }

// replayHoldsUniqueID reports whether a replayed message holds its unique id again, and is refused while a duplicate holds it.
func (r Rules) replayHoldsUniqueID() bool { return r >= RulesTaggedState }

// namesUniqueQueues reports whether the answer to a publish names the queues for unique messages that have added it.
func (r Rules) namesUniqueQueues() bool { return r >= RulesTaggedState }

// relabelsEdited reports whether an edited message is listed under its new kind.
func (r Rules) relabelsEdited() bool { return r >= RulesTaggedState }

// restoresQuorumLevel reports whether a restored step keeps its level under QuorumPriorities.
func (r Rules) restoresQuorumLevel() bool { return r >= RulesTaggedState }

// countsCrashes reports whether a message counts how often it was lost with its consumer.
func (r Rules) countsCrashes() bool { return r >= RulesTaggedState }

// ranksFailingConsumers reports whether a consumer that keeps failing ranks behind the others.
func (r Rules) ranksFailingConsumers() bool { return r >= RulesTaggedState }

// servesAMQPInTurn reports whether AMQP consumers are served in turn, however many unacked messages they have.
func (r Rules) servesAMQPInTurn() bool { return r >= RulesTaggedState }

// replacesActiveConsumer reports whether an AMQP consumer of a higher priority replaces the active one of a quorum queue.
func (r Rules) replacesActiveConsumer() bool { return r >= RulesTaggedState }

// refillsWindows reports whether a tick fills the windows of consumers that an eviction has opened.
func (r Rules) refillsWindows() bool { return r >= RulesTaggedState }

// movesPartially reports whether a dead letter goes to the targets that have room while others are full.
func (r Rules) movesPartially() bool { return r >= RulesTaggedState }

// avoidsDeadLetterDeadlock reports whether dying messages leave their room to a dead letter that they may be waiting for.
func (r Rules) avoidsDeadLetterDeadlock() bool { return r >= RulesTaggedState }

// updatesParkingQueue reports whether an update may change ParkingQueue.
func (r Rules) updatesParkingQueue() bool { return r >= RulesTaggedState }

// keepsUsedExchanges reports whether the pruning of a CmdReconcile keeps the AutoDelete exchanges that the command uses.
func (r Rules) keepsUsedExchanges() bool { return r >= RulesTaggedState }

// remembersMissedRuns reports whether a schedule remembers a run that it has missed.
func (r Rules) remembersMissedRuns() bool { return r >= RulesTaggedState }

// reportsCutShort reports whether a flow hears of each attempt of a step that was cut short.
func (r Rules) reportsCutShort() bool { return r >= RulesTaggedState }

// keepsHandlersOnClaim reports whether a flow keeps waiting for the handler of a cancelled step when its consumer is claimed.
func (r Rules) keepsHandlersOnClaim() bool { return r >= RulesTaggedState }

// restatesLosses reports whether an event from another Raft group passes through flowgraph.Graph.RestateLoss.
func (r Rules) restatesLosses() bool { return r >= RulesTaggedState }

// leavesValuesInLog reports whether long results, signals and progress stay in the log, and memory has only their handles.
func (r Rules) leavesValuesInLog() bool { return r >= RulesTaggedState }

// allowsLargeJournals reports whether journals have model.LargeJournalLimits.
func (r Rules) allowsLargeJournals() bool { return r >= RulesTaggedState }

// marksExtendedJournals reports whether a queue records that it has had a journal that is model.Journal.Extended.
func (r Rules) marksExtendedJournals() bool { return r >= RulesTaggedState }

// writesTaggedLayout reports whether every snapshot has taggedLayout.
func (r Rules) writesTaggedLayout() bool { return r >= RulesTaggedState }

// outlastsOutages reports whether a time without a quorum ends neither leases nor ack deadlines.
func (r Rules) outlastsOutages() bool { return r >= RulesOutages }

// sparesRepaired reports whether a queue evicts no message of a repaired backlog.
func (r Rules) sparesRepaired() bool { return r >= RulesOutages }

// storesRedeliveries reports whether the count of redeliveries is part of the state.
func (r Rules) storesRedeliveries() bool { return r >= RulesOutages }

// notesErasures reports whether the machine keeps LastErasure.
func (r Rules) notesErasures() bool { return r >= RulesSafeDefaults }

// startsGroupsPerNode reports whether a cluster that has no queue yet gets one Raft group for each node.
func (r Rules) startsGroupsPerNode() bool { return r >= RulesOutages }

// knowsCutOffs reports whether all replicas can apply a CmdCutOff.
func (r Rules) knowsCutOffs() bool { return r >= RulesResilience }

// expiresInBackoff reports whether a message expires on time in a backoff, and not only at its end.
func (r Rules) expiresInBackoff() bool { return r >= RulesSafeDefaults }

// letsJobsRest reports whether all replicas can apply a CmdRest. shared is Machine.Shared.
func (r Rules) letsJobsRest(shared bool) bool {
	return r >= RulesAlone && (!shared || r >= RulesResilience)
}

// recordsInterruptions reports whether the history gets an attempt that a shutdown has cut short. shared is Machine.Shared.
func (r Rules) recordsInterruptions(shared bool) bool {
	return r >= RulesAlone && (!shared || r >= RulesOutages)
}

// replayEvictsNothing reports whether a replayed or retried job never makes its queue evict a message.
func (r Rules) replayEvictsNothing() bool { return r >= RulesSafeDefaults }

// cancelsOnlyDependents reports whether a flow that waits for replays goes on without a lost step, and the steps that depend on it.
func (r Rules) cancelsOnlyDependents() bool { return r >= RulesSafeDefaults }

// reportsRepeatedSignals reports whether the saved job of a step answers a repeated signal with AnswerRepeated while it waits for another.
func (r Rules) reportsRepeatedSignals() bool { return r >= RulesSafeDefaults }

// letsHandlersExceed reports whether a command can ask to exceed the limits of a queue with Block.
func (r Rules) letsHandlersExceed() bool { return r >= RulesSafeDefaults }

// keepsDeathOrder reports whether a queue records the order in which its dying messages have died.
func (r Rules) keepsDeathOrder() bool { return r >= RulesSafeDefaults }

// forgetsDroppedRows reports whether a row of an outbox that was dropped as a duplicate is tried anew when it is resent.
func (r Rules) forgetsDroppedRows() bool { return r >= RulesSafeDefaults }

// hasDefaultPriority reports whether a message without a priority counts as model.StrictDefaultPriority where the queue asks for that.
func (r Rules) hasDefaultPriority() bool { return r >= RulesSafeDefaults }

// parksOversized reports whether a reject with model.OversizedNote overrides DeadLetter.Discard.
func (r Rules) parksOversized() bool { return r >= RulesSafeDefaults }

// handoverRenewsNoLease reports whether a CmdLead with NoRenewal leaves the leases of unclaimed consumers as they are.
func (r Rules) handoverRenewsNoLease() bool { return r >= RulesSafeDefaults }

// needsLayout reports whether a snapshot must name the version, which plainLayout cannot.
func (r Rules) needsLayout() bool { return r != RulesFirst }

// isKnown reports whether this release has the version.
func (r Rules) isKnown() bool { return r <= RulesLatest }

// journalLimits returns the limits for the journal of a message that has size bytes by itself.
func (r Rules) journalLimits(size int) model.JournalLimits {
	if !r.allowsLargeJournals() {
		return model.FirstJournalLimits
	}
	return model.LargeJournalLimits(size)
}
