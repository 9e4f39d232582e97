package system

import (
	"fmt"
	"slices"
	"strings"

	"github.com/boursemq/bourse/bench/peers/internal/results"
	"github.com/boursemq/bourse/bench/peers/internal/workload"
)

// What a confirm means.
const (
	fsynced         = "fsynced"
	fsyncedMajority = "fsynced on two of three nodes"
	committed       = "committed, with an fsync of the write-ahead log"
	written         = "written, and fsynced within 2 minutes"
	writtenMajority = "written on two of three nodes, and fsynced within 2 minutes"
)

// Settings that several rows share.
const (
	asyncCalls    = "`PublishAsync`, `Next` and `Ack`"
	jobCalls      = "`Enqueue`, and `Work` without a prefetch"
	prefetchCalls = "`Enqueue`, and `Work` with `AutoPrefetch`"
	followers     = "publisher and consumer at the two followers; leader balancing is off"
	amqpCalls     = "durable quorum queues, persistent messages, publisher confirms, an ack for each message, a connection for each " +
		"publisher and consumer, no TLS"
	natsCalls = "file storage, a work-queue stream and a durable pull consumer for each queue, `PublishAsync`, `Consume`, an ack for " +
		"each message, `MaxAckPending` 20,000, no TLS"
	natsFsync   = "`sync_interval: always`; "
	natsLeaders = "clients at the leaders of the stream and of the consumer; "
)

var (
	asynqSettings = fmt.Sprintf("`appendfsync always`, no RDB snapshots; a connection for each goroutine, a server with 64 workers for "+
		"each queue, `TaskCheckInterval` %v", asynqPoll)
	postgresUse  = fmt.Sprintf("`%s`; pgx with %d connections, no TLS", strings.Join(postgresSettings, "`, `"), postgresConnections)
	riverPolling = fmt.Sprintf("; `FetchCooldown` %v and `FetchPollInterval` %v, as in River's own benchmark; ", riverCooldown, riverPoll)
)

var (
	throughputs = []string{results.W1, results.W2, results.W3}
	latencies   = []string{results.W4, results.W5}
	fewHandlers = []string{results.Handlers1, results.Handlers8, results.Handlers64}
	callers     = []string{results.Callers8, results.Callers64}
	spreads     = []string{results.Queues1, results.Queues30, results.Queues300}
)

// row returns a row in the style Async that runs W1 to W5, and more. All but the floor also spread a load over queues.
func row(role results.Role, nodes int, name, title, confirm, settings string, more ...string) Row {
	if role != results.Floor {
		more = slices.Concat(spreads, more)
	}
	return Row{
		About:     results.About{Name: name, Title: title, Role: role, Nodes: nodes, Confirm: confirm, Settings: settings},
		Workloads: slices.Concat(throughputs, latencies, more),
	}
}

// Durable reports whether a confirm waits for an fsync.
func (r Row) Durable() bool { return r.Confirm != written && r.Confirm != writtenMajority }

func (r Row) embedded() Row {
	r.Embedded = true
	return r
}

func (r Row) beside(names ...string) Row {
	r.Beside = names
	return r
}

func (r Row) asJobs() Row {
	r.Style = workload.Jobs
	r.Workloads = slices.Concat(r.Workloads, fewHandlers, callers)
	return r
}

// jobAPIRow returns the row for the job API of the same set-up.
func (r Row) jobAPIRow(settings string) Row {
	r.Name = r.Name + "-jobs"
	r.Title = r.Title + ", job API"
	r.Settings = settings
	r.Workloads = slices.Concat(throughputs, latencies, spreads)
	if r.Beside != nil {
		r.Beside = []string{r.Beside[0] + "-jobs"}
	}
	return r.asJobs()
}

// jobRows returns the rows for bourse's job API, without a prefetch and with the automatic one. Publishing is the same in both.
func jobRows(r Row) []Row {
	prefetch := r.jobAPIRow(r.Settings + "; " + prefetchCalls)
	prefetch.Name = r.Name + "-prefetch"
	prefetch.Title += ", auto prefetch"
	prefetch.AutoPrefetch = true
	prefetch.Workloads = slices.Concat([]string{results.W2}, fewHandlers, spreads)
	return []Row{r.jobAPIRow(r.Settings + "; " + jobCalls), prefetch}
}

// bourseRows returns the rows for the asynchronous calls and for the job API.
func bourseRows(r Row) []Row {
	jobs := jobRows(r)
	r.Settings += "; " + asyncCalls
	return append([]Row{r}, jobs...)
}

// riverBatches returns the row for batches. A batch has no latency of a single message.
func riverBatches(r Row) Row {
	r.Title = r.Title + ", batches"
	r.Settings += riverPolling + "`InsertManyFast` of 1,000 jobs, 1,000 workers"
	r.Style = workload.Batch
	r.Workloads = slices.Concat(throughputs, []string{results.Backlog})
	return r
}

// riverJobs returns the row for single inserts.
func riverJobs(r Row) Row { return r.jobAPIRow(r.Settings + riverPolling + "`Insert`, 64 workers") }

func riverOnSQLite() Row {
	return row(results.Peer, 1, "river-sqlite", "River on SQLite", committed,
		"in the clients' process; WAL mode, `synchronous=FULL`, one connection").embedded().beside("bourse")
}

func riverOnPostgres(settings string) Row {
	return row(results.Peer, 1, "river-postgres", "River on PostgreSQL", committed, settings).beside("bourse-remote")
}

// Catalog lists the set-ups in the order in which a round runs them. Those that a ratio compares are close together.
var Catalog = []*Setup{
	{start: startFloor, Rows: []Row{
		row(results.Floor, 1, "floor", "floor", fsynced,
			"no broker: one preallocated file with group commit, a channel for each confirm, and one to the consumer",
			results.W4Paced).embedded()}},
	{start: startPreallocated, Rows: []Row{
		row(results.Bourse, 1, "bourse", "bourse in process", fsynced,
			"in the clients' process; `Preallocate` as large as the floor's file; "+asyncCalls, results.Backlog).embedded()}},
	{start: startEmbedded, Rows: jobRows(
		row(results.Bourse, 1, "bourse", "bourse in process", fsynced, "in the clients' process, with default options").embedded())},
	{start: startRiverSQLite, Rows: []Row{riverBatches(riverOnSQLite()), riverJobs(riverOnSQLite())}},
	{start: startAsynq, server: redisServer, Rows: []Row{
		row(results.Peer, 1, "asynq", "asynq on Redis, job API", fsynced,
			asynqSettings, results.Backlog).asJobs().beside("bourse-remote-jobs", "bourse-remote")}},
	{start: startRiverPostgres(freshPlans), server: postgresServer, Rows: []Row{
		riverBatches(riverOnPostgres("`" + freshPlans + "`, " + postgresUse))}},
	{start: startRiverPostgres(), server: postgresServer, Rows: []Row{riverJobs(riverOnPostgres(postgresUse))}},
	{start: startServers(1), Rows: bourseRows(
		row(results.Bourse, 1, "bourse-remote", "bourse through remote", fsynced,
			"a server with default options, and one connection with TLS", results.Backlog))},
	{start: startNATS(1, false), server: natsServer, Rows: []Row{
		row(results.Peer, 1, "nats", "NATS R1, no fsync", written, natsCalls, results.Backlog).beside("bourse-remote")}},
	{start: startNATS(1, true), server: natsServer, Rows: []Row{
		row(results.Peer, 1, "nats-fsync", "NATS R1, fsync", fsynced, natsFsync+natsCalls).beside("bourse-remote")}},
	{start: startListener, Rows: []Row{
		row(results.Bourse, 1, "bourse-amqp", "bourse over AMQP", fsynced,
			"a server with default options, and the same client code as RabbitMQ", results.W4Paced, results.Idle)}},
	{start: startRabbitMQ(1), server: rabbitServer, Rows: []Row{
		row(results.Peer, 1, "rabbitmq", "RabbitMQ", fsynced,
			"no plugins; "+amqpCalls, results.W4Paced, results.Backlog, results.Idle).beside("bourse-amqp", "bourse-remote")}},

	{start: startNATS(3, true), server: natsServer, Rows: []Row{
		row(results.Peer, 3, "nats3-fsync", "NATS R3, fsync", fsyncedMajority,
			natsFsync+natsLeaders+natsCalls, results.Failover).beside("bourse3-tls")}},
	{start: startNATS(3, false), server: natsServer, Rows: []Row{
		row(results.Peer, 3, "nats3", "NATS R3, no fsync", writtenMajority,
			natsLeaders+natsCalls, results.Backlog, results.Failover).beside("bourse3-tls")}},
	{start: startEmbeddedCluster, Rows: bourseRows(
		row(results.Bourse, 3, "bourse3", "bourse, 3 nodes in 1 process", fsyncedMajority,
			"all nodes in the clients' process, no TLS; "+followers, results.W4Leader, results.Dead).embedded())},
	{start: startRabbitMQ(3), server: rabbitServer, Rows: []Row{
		row(results.Peer, 3, "rabbitmq3", "RabbitMQ, 3 nodes", fsyncedMajority,
			"clients at the leader; no plugins; "+amqpCalls,
			results.Declare, results.Backlog, results.Dead, results.Failover).beside("bourse3-tls")}},
	{start: startServers(3), Rows: bourseRows(
		row(results.Bourse, 3, "bourse3-tls", "bourse, 3 processes, TLS", fsyncedMajority,
			"clients of package `remote`, TLS on all connections; "+followers,
			results.W4Leader, results.Declare, results.Backlog, results.Dead, results.Failover))},
}
