package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/admin/internal/availability"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpdefs"
)

// snapshot holds the statistics of a broker at one moment. Requests share it, and do not change it.
type snapshot struct {
	b       *bourse.Broker
	at      time.Time
	changes uint64 // history.changes just before the statistics were read
	stats   bourse.Stats

	once      sync.Once
	diagnosed []diagnosedQueue
}

// diagnosedQueue is a queue together with its problems.
type diagnosedQueue struct {
	*bourse.QueueStats
	deadLetters int
	problems    []problemKind // ascending
	nodeNames   engine.NodeNames
}

// queues returns all queues in order of name. It diagnoses them on the first call.
func (s *snapshot) queues() []diagnosedQueue {
	s.once.Do(func() {
		from, _ := availability.NewReader(context.Background(), s.b) // Other requests share the result, so none may cancel it.
		defer from.Close()
		sources, saturated := from.DeadLetterQueues(), findAtPrefetch(from, s.stats.Queues)
		s.diagnosed = make([]diagnosedQueue, len(s.stats.Queues))
		nodeNames := engine.NamesOf(s.stats.Cluster.Members)
		ofJobs := jobProblemsByQueue(s.stats.JobProblems)
		for i := range s.diagnosed {
			s.diagnosed[i] = diagnoseQueue(&s.stats.Queues[i], sources, saturated)
			s.diagnosed[i].nodeNames = nodeNames
			s.diagnosed[i].addJobProblems(ofJobs[s.diagnosed[i].Name])
		}
	})
	return s.diagnosed
}

// problemKind is a condition that an operator should look at. Lower values are more severe. The comments of the kinds appear in the manual.
type problemKind uint8

const (
	problemDiskHung           problemKind = iota // a read, write or fsync has not returned for 20 seconds
	problemDiskErrors                            // the broker cannot read its data, or some of it
	problemOffsiteReplaced                       // another instance has taken over the bucket, so this one confirms nothing more
	problemDiskFull                              // publishes are rejected because the disk is full or below MinFreeDisk
	problemMemoryFull                            // the memory limit is reached, so publishers get backpressure
	problemNoLeader                              // this node knows no leader for the metadata group, or for a queue
	problemOffsiteBehind                         // uploads to the bucket are over 30 seconds late, or a restore might fail
	problemNoLogin                               // no user of serve -definitions can log in
	problemOutboxStalled                         // the first row of an outbox has not been relayed for half a minute
	problemJobsFailing                           // most jobs of a queue, or of one kind, fail
	problemUnknownKind                           // no worker has a handler for a kind of job
	problemHandlerStuck                          // a handler still runs although its context has ended
	problemCrashSuspect                          // a message was unacked in several crashes in a row
	problemWorkerFailing                         // a worker fails jobs that other workers complete
	problemGroupBlocked                          // a message group waits behind a failing job
	problemNoWorker                              // for ten minutes a queue has had due jobs, and no consumer
	problemDeadLetters                           // there are messages in bourse.parked, or in a dead-letter queue without consumers
	problemDying                                 // dead letters have not been moved to their dead-letter queue yet, or are corrupt
	problemQueueFull                             // a queue has reached its length limit
	problemScheduleWaiting                       // a run of a schedule is due, but blocked
	problemScheduleUnroutable                    // a schedule's message routes to no queue; reported even before the first run
	problemFlowCompensation                      // the OnFailure of a flow is dead or was removed, so its work is not undone
	problemFlowWaiting                           // a flow waits for the replay of a dead step

	// The following kinds are only warnings.
	problemNoConsumers    // a queue has ready messages outside paused groups, and no consumer
	problemQueueAwaited   // a Work of this process or of a client waits for a queue that is not declared
	problemJobReturning   // a message is delivered again and again without a failure
	problemOptionIgnored  // jobs are enqueued with an option for which their queue lacks a setting
	problemScheduleMissed // a schedule has skipped a run because of downtime; reported for a day, or until the schedule is run by hand
	problemFlowNoConsumer // flows have active steps in a queue without a consumer
	problemFlowFailed     // a flow has failed, and can still be retried
	problemMemoryPinned   // memory is taken that consumers cannot free
	problemAtPrefetch     // a queue has ready messages outside paused groups, and all its consumers are at their prefetch
	problemPaused         // a queue is paused
	problemPausedGroups   // a queue has paused message groups
	problemUnroutable     // unroutable messages have been dropped since the broker started
)

var problemKindsInJSON = []string{
	"disk_hung", "disk_errors", "offsite_replaced", "disk_full", "memory_full", "no_leader", "offsite_behind", "no_login", "outbox_stalled",
	"jobs_failing", "unknown_kind", "handler_stuck", "crash_suspect", "worker_failing", "group_blocked", "no_worker",
	"dead_letters", "dying", "queue_full", "schedule_waiting", "schedule_unroutable", "flow_compensation", "flow_waiting",
	"no_consumers", "queue_awaited", "job_returning", "option_ignored", "schedule_missed", "flow_no_consumer", "flow_failed",
	"memory_pinned", "at_prefetch", "paused", "paused_groups", "unroutable",
}

func (k problemKind) MarshalText() ([]byte, error) { return []byte(problemKindsInJSON[k]), nil }

func (k problemKind) severity() string {
	if k >= problemNoConsumers {
		return "warning"
	}
	return "error"
}

// diagnoseQueue finds the problems of q. sources is the result of Broker.DeadLetterQueuesContext, and saturated that of findAtPrefetch.
func diagnoseQueue(q *bourse.QueueStats, sources map[string][]string, saturated map[string]bool) diagnosedQueue {
	j := diagnosedQueue{QueueStats: q}
	has := func(kind problemKind, yes bool) {
		if yes {
			j.problems = append(j.problems, kind)
		}
	}
	// A queue with consumers counts as a work queue, to which messages are dead-lettered in order to delay or retry them.
	if waiting := q.Ready + q.Delayed; waiting > 0 {
		if _, gets := sources[q.Name]; gets && (q.Consumers == 0 || q.Name == bourse.ParkingQueue) {
			j.deadLetters = waiting
		}
	}
	backlog := q.Ready > q.PausedReady && !q.Paused
	has(problemNoLeader, q.Shard != 0 && q.Leader == 0)
	has(problemDeadLetters, j.deadLetters > 0)
	has(problemDying, q.Dying > 0)
	has(problemQueueFull, q.Waiting > 0 || q.MaxMessages > 0 && q.Length >= q.MaxMessages ||
		q.MaxBytes > 0 && q.Length > 0 && q.LengthBytes+q.LengthBytes/q.Length > q.MaxBytes) // A message of average size would not fit.
	has(problemNoConsumers, backlog && q.Consumers == 0 && j.deadLetters == 0)
	has(problemAtPrefetch, saturated[q.Name])
	has(problemPaused, q.Paused)
	has(problemPausedGroups, q.PausedGroups > 0)
	for i := range q.Shards { // A single shard may be full or have no consumer although the totals look fine.
		for _, kind := range diagnoseQueue(&q.Shards[i], nil, saturated).problems {
			has(kind, !slices.Contains(j.problems, kind) && (kind != problemNoConsumers || j.deadLetters == 0))
		}
		slices.Sort(j.problems)
	}
	return j
}

type problemJSON struct {
	kind     problemKind    // not set for a problem of the cluster
	Kind     string         `json:"kind"`
	Severity string         `json:"severity"`
	Text     string         `json:"text"`
	Queue    string         `json:"queue,omitempty"`
	Schedule string         `json:"schedule,omitempty"`
	Flow     string         `json:"flow,omitempty"`
	Use      string         `json:"use,omitempty"`
	Count    int64          `json:"count,omitempty"`
	Age      apijson.Millis `json:"age_ms,omitempty"`
	Node     uint64         `json:"node,string,omitempty"`
	Reporter uint64         `json:"reporter,string,omitempty"` // only problems of the cluster have one

	JobKind string `json:"job_kind,omitempty"`
	Worker  string `json:"worker,omitempty"`
	Job     string `json:"job,omitempty"`
	Group   string `json:"group_id,omitempty"`

	NodeName     string `json:"node_name,omitempty"`
	ReporterName string `json:"reporter_name,omitempty"`
}

// bySeverity puts errors before warnings.
func bySeverity(a, b problemJSON) int { return cmp.Compare(a.Severity, b.Severity) }

// maxProblemsOfKind keeps the overview small, however many queues there are.
const maxProblemsOfKind = 10

// problems returns the largest problems of each kind, the most severe first, and the number of problems of each kind.
func (s *snapshot) problems(view View) (list []problemJSON, counts map[string]int) {
	var largest [problemUnroutable + 1][]problemJSON
	counts = map[string]int{}
	var numbers [len(largest)]int
	add := func(p problemJSON) {
		numbers[p.kind]++
		top := largest[p.kind]
		at, _ := slices.BinarySearchFunc(top, p, func(a, b problemJSON) int { return cmp.Or(cmp.Compare(b.Count, a.Count), -1) })
		if at < maxProblemsOfKind {
			largest[p.kind] = slices.Insert(top[:min(len(top), maxProblemsOfKind-1)], at, p)
		}
	}
	s.brokerProblems(view, add)
	outboxProblems(s.stats.JobProblems, view, add)
	ofJobs := jobProblemsByQueue(s.stats.JobProblems)
	for _, q := range s.queues() {
		for _, kind := range q.problems {
			if !kind.isOfJobs() {
				add(problemJSON{kind: kind, Queue: q.Name, Count: q.countOf(kind), Age: apijson.Age(q.Lag)})
			}
		}
		for _, p := range ofJobs[q.Name] {
			add(jobProblemToJSON(p, view))
		}
	}
	list = []problemJSON{}
	for _, p := range clusterProblems(&s.stats.Cluster) { // These come first, since they cause other problems.
		counts[p.Kind]++
		if counts[p.Kind] <= maxProblemsOfKind {
			list = append(list, p)
		}
	}
	for kind, top := range largest {
		for _, p := range top {
			p.Kind = problemKindsInJSON[kind]
			counts[p.Kind]++
			p.Severity = p.kind.severity()
			if p.Text == "" {
				p.Text = fmt.Sprintf(problemTexts[p.kind], p.Queue, p.countInWords())
			}
			list = append(list, p)
		}
		if more := numbers[kind] - len(top); more > 0 {
			counts[problemKindsInJSON[kind]] += more
		}
	}
	slices.SortStableFunc(list, bySeverity)
	return list, counts
}

// problemTexts are format strings for the name of the queue and for countInWords.
var problemTexts = map[problemKind]string{
	problemNoLeader:    "Queue %q has no leader, and holds %s.",
	problemDeadLetters: "Queue %q holds dead letters: %s.",
	problemDying:       "Queue %q holds %s not yet moved to a dead-letter queue.",
	problemQueueFull:   "Queue %q has reached its length limit with %s.",
	problemNoConsumers: "Queue %q has no consumer, and %s ready.",
	problemAtPrefetch:  "All consumers of queue %q have reached their prefetch limit, with %s still ready.",
	problemPaused:      "Queue %q is paused, with %s ready.",

	problemPausedGroups: "Queue %q has %s, whose messages are not delivered.",
}

// countInWords returns Count with its noun.
func (p *problemJSON) countInWords() string {
	switch {
	case p.kind != problemPausedGroups:
		return messagesInWords(p.Count)
	case p.Count == 1:
		return "1 paused group"
	}
	return fmt.Sprintf("%d paused groups", p.Count)
}

func messagesInWords(n int64) string {
	if n == 1 {
		return "1 message"
	}
	return fmt.Sprintf("%d messages", n)
}

// countOf returns how many messages or groups a problem of q is about.
func (q diagnosedQueue) countOf(kind problemKind) int64 {
	switch {
	case kind == problemDeadLetters:
		return int64(q.deadLetters)
	case kind == problemDying:
		return int64(q.Dying)
	case kind == problemQueueFull, kind == problemNoLeader:
		return q.Length
	case kind == problemPausedGroups:
		return int64(q.PausedGroups)
	}
	return int64(q.Ready)
}

// brokerProblems finds the problems that belong to no queue.
func (s *snapshot) brokerProblems(view View, add func(problemJSON)) {
	st := &s.stats
	if st.Disk.Problem != "" && st.Cluster.Node == 0 { // a node has it among the problems of the cluster
		kind := problemDiskErrors
		if st.Disk.State == string(diskhealth.Hung) {
			kind = problemDiskHung
		}
		add(problemJSON{kind: kind, Text: "T" + strings.TrimPrefix(st.Disk.Problem, "t") + "."})
	}
	offsiteProblems(&st.Offsite, add)
	if st.Storage.DiskFull {
		add(problemJSON{kind: problemDiskFull, Text: "The disk is full, or no descriptor or inode is left, so publishes are refused."})
	} else if st.Storage.DiskLow {
		add(problemJSON{kind: problemDiskFull, Text: "The disk has less free space than Options.MinFreeDisk, so publishes are refused."})
	}
	if st.Memory.Full {
		add(problemJSON{kind: problemMemoryFull, Text: "Options.MemoryLimit is reached, so publishers are blocked."})
	}
	if slices.ContainsFunc(st.JobProblems, func(p bourse.JobProblem) bool { return p.Reason == model.ProblemNoLogin }) {
		add(problemJSON{kind: problemNoLogin, Text: "Nobody can log in: " + amqpdefs.NoLoginCure + "."})
	}
	pinnedProblems(st, view, add)
	awaitedProblems(st, add)
	flowProblems(st.Flows, view, add)
	if st.Cluster.Node != 0 && st.Cluster.Leader == 0 {
		add(problemJSON{kind: problemNoLeader, Text: "This node knows no leader of the metadata group, so its data may be stale."})
	}
	for _, f := range st.Schedules {
		if f.Waiting != "" {
			text := fmt.Sprintf("Schedule %q cannot run: %s.", f.Name, f.Waiting)
			add(problemJSON{kind: problemScheduleWaiting, Schedule: f.Name, Text: text})
		}
		if !f.Missed.IsZero() {
			text := fmt.Sprintf("Schedule %q has missed its run of %s. Run it now. Without CatchUpSkip it makes up for downtime.",
				f.Name, f.Missed.UTC().Format(time.RFC3339))
			add(problemJSON{kind: problemScheduleMissed, Schedule: f.Name, Text: text})
		}
		if f.NoRoute != "" {
			text := fmt.Sprintf("Schedule %q reaches no queue: %s.", f.Name, f.NoRoute)
			add(problemJSON{kind: problemScheduleUnroutable, Schedule: f.Name, Count: int64(f.Unroutable), Text: text})
		}
	}
	if n := int64(st.Unroutable); n > 0 {
		add(problemJSON{kind: problemUnroutable, Count: n, Text: "Since the broker started, it has dropped " + messagesInWords(n) +
			" as unroutable."})
	}
}

func offsiteProblems(o *bourse.OffsiteStats, add func(problemJSON)) {
	if o.Problem == "" {
		return
	}
	p := problemJSON{kind: problemOffsiteBehind, Text: strings.ToUpper(o.Problem[:1]) + o.Problem[1:] + ".", Age: apijson.Age(o.Lag)}
	if o.State == "replaced" {
		p.kind = problemOffsiteReplaced
	}
	add(p)
}

// awaitedProblems reports the queues that calls of Work wait for, in this process and in the clients. Count is the number of processes.
func awaitedProblems(st *bourse.Stats, add func(problemJSON)) {
	processes := map[string]int64{}
	for _, c := range st.Clients {
		for _, queue := range c.AwaitedQueues {
			processes[queue]++
		}
	}
	for _, queue := range st.AwaitedQueues {
		processes[queue] = max(processes[queue], 1) // If this process is a client, it may have been counted.
	}
	for _, queue := range slices.Sorted(maps.Keys(processes)) {
		text := fmt.Sprintf("A worker waits for queue %q, which is not declared. Declare the queue, or correct its name.", queue)
		add(problemJSON{kind: problemQueueAwaited, Queue: queue, Count: processes[queue], Text: text})
	}
}

// pinnedTexts say, for each bourse.PinnedMemory.Use, what takes the memory and what frees it.
var pinnedTexts = map[string]struct{ what, remedy string }{
	"flows":        {"Running flows and their waiting steps", "Replay the dead steps of the flows that are stuck, or cancel those flows"},
	"delayed":      {"Delayed messages", "Promote or cancel them"},
	"dedup":        {"The IDs that Queue.Dedup remembers", "Lower Dedup.Window or Dedup.MaxIDs"},
	"inbox":        {"The IDs that Queue.Inbox remembers", "Lower InboxMemory.Window or InboxMemory.MaxIDs"},
	"status":       {"The outcomes that Queue.Status remembers", "Lower StatusMemory.Window or StatusMemory.MaxBytes"},
	"group_rates":  {"The rate limits of message groups", "Use fewer groups or a shorter period"},
	"group_limits": {"The pauses and limits of single message groups", "Resume the groups and clear their limits"},
}

// pinnedProblems reports the memory that consumers cannot free, once it takes half of the memory limit or publishers are blocked.
func pinnedProblems(st *bourse.Stats, view View, add func(problemJSON)) {
	var total int64
	for _, p := range st.Pinned {
		total += p.Bytes
	}
	if !st.Memory.Full && total < st.Memory.Limit/2 {
		return
	}
	for _, p := range st.Pinned {
		texts, known := pinnedTexts[p.Use]
		if !known { // The server is of a later release.
			texts.what = fmt.Sprintf("The entries of %q", p.Use)
			texts.remedy = "Reduce them"
		}
		suspends := func(q bourse.QueueStats) bool { return q.Name == p.Queue && q.Suspended > 0 }
		if p.Use == "delayed" && slices.ContainsFunc(st.Queues, suspends) {
			// Promote does not end a wait for a signal, and a cancel leaves a saga half done.
			texts.what = "Delayed messages and suspended jobs"
			texts.remedy = "Send the signals that the jobs await, store smaller values in their steps"
		}
		p.Flow = view.flowID(p.Flow)
		var largest string
		if p.Queue != "" {
			largest = fmt.Sprintf("; queue %q has the most", p.Queue)
		} else if p.Flow != "" {
			largest = fmt.Sprintf("; flow %q has the most", p.Flow)
		}
		text := fmt.Sprintf("%s take %d %% of Options.MemoryLimit, which consumers cannot free%s. %s, or raise the limit.",
			texts.what, p.Bytes*100/max(st.Memory.Limit, 1), largest, texts.remedy)
		add(problemJSON{kind: problemMemoryPinned, Use: p.Use, Queue: p.Queue, Flow: linkTo(p.Flow), Count: p.Bytes, Text: text})
	}
}

// maxRemoteLookups bounds the calls of Broker.ConsumersContext that one request makes through a connection.
const maxRemoteLookups = 16

// findAtPrefetch returns the names of the queues and shards that have a backlog, and only consumers at their prefetch limit. Through a
// connection it examines only the largest backlogs, concurrently, so that it takes one round trip however many queues there are.
func findAtPrefetch(from *availability.Reader, queues []bourse.QueueStats) map[string]bool {
	var suspects []*bourse.QueueStats
	var collect func([]bourse.QueueStats)
	collect = func(all []bourse.QueueStats) {
		for i := range all {
			q := &all[i]
			if q.Ready > q.PausedReady && !q.Paused && q.Consumers > 0 && q.Unacked > 0 {
				suspects = append(suspects, q)
			}
			collect(q.Shards)
		}
	}
	collect(queues)

	var lookups sync.WaitGroup
	run := func(lookup func()) { lookup() }
	suspects = slices.DeleteFunc(suspects, func(q *bourse.QueueStats) bool { return q.Stale }) // No node can list their consumers.
	if from.IsRemote() {
		slices.SortStableFunc(suspects, func(x, y *bourse.QueueStats) int { return cmp.Compare(y.Ready, x.Ready) })
		suspects = suspects[:min(len(suspects), maxRemoteLookups)]
		run = lookups.Go
	}
	hasRoom := make([]bool, len(suspects))
	for i, q := range suspects {
		run(func() {
			consumers := from.Consumers(q.Name)
			hasRoom[i] = slices.ContainsFunc(consumers, func(c bourse.ConsumerStats) bool { return !c.Standby && !atPrefetch(c) })
		})
	}
	lookups.Wait()
	found := map[string]bool{}
	for i, q := range suspects {
		found[q.Name] = !hasRoom[i]
	}
	return found
}
