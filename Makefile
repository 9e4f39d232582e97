# The checks of bourse. `make` lists the usual ones, and CONTRIBUTING.md says when to run which.
#
# The sizes below are those of `make check-all`. `make long` has larger ones, and a single suite takes a size of your own:
#   make kill KILLS=20000
# Every suite prints its seed when it fails, and the command that replays it.

KILLS     ?= 100     # a writing process is killed with SIGKILL and recovered, so often
EXT4      ?= 100     # the power of a disk with ext4 is cut under a broker, so often; needs root
XFS       ?= 20      # the same with XFS
FILLS     ?= 8       # a disk is filled under a broker, and drained, so often; needs root
COMMANDS  ?= 300000  # random commands to the queue machine, in step with a naive model
SEQUENCES ?= 1000    # random sequences of calls of the public API, against a naive model
RUNS      ?= 10000   # simulated runs of 500 commands each
IMAGES    ?= 2500    # disks cut at a write or a sync under a broker, recovered and compared
SEEDS     ?= 2       # the same for the log alone: workloads that are cut at every call, some 1,750 disks each
BACKLOG   ?= 1000000 # messages that wait in one queue; ten million need 12 GB of disk
OPENS     ?= 20000   # damaged directories that are opened and read
BROKERS   ?= 1000    # the same with whole brokers, on the golden directories
FAULTS    ?= 1500    # calls of the file system that are made to fail under the log, as many under a broker, and a quarter more hang
SOAK      ?= 30s     # how long the soak works; a long run: 2h
IDLE      ?= 1000    # times that each thing is done to a queue that is idle otherwise
FUZZTIME  ?= 5000x   # per fuzz target; also a time, such as 10m
EXECS     ?= 100000  # executions of all fuzz targets together, at least
TARGETS   ?= 30      # fuzz targets, at least
TIMES     ?= 10      # rounds of make flaky
GRAPHS    ?= 120     # random flows under kill -9
CLUSTERS  ?= 24      # runs of the fault harness in virtual time; that of a cluster can take some CPU minutes
DURABLE   ?= 10000   # durable jobs under faults in one process, again with clients, and again on three nodes, at least
PODS      ?= 200     # pods that the scheduler of the fault harness replaces
DAYS      ?= 365     # virtual days for which a service ages
AGE       ?= 1h      # real time for which a cluster ages
STRIKES   ?= 2       # each fault strikes the outbox so often, in each of three set-ups on each database
DATABASES ?= sqlite,postgres,mysql # for the outbox; also pq, which is PostgreSQL through lib/pq, and mariadb
PASSES    ?= 1       # rounds of the fault harness through every real fault kind; needs root
ROUNDS    ?= 500     # the leader of a queue is killed, and the next one shut down, so often; needs root

# The last release, from which the upgrade test and the compatible-* targets start. .ci/release sets it.
PREVIOUS  ?= 3b12fdf3

# These speed goals belong to suites that also judge losses. `make long` runs those suites without them.
LEADERS_GOALS = -leaders.median 100ms -leaders.p99 400ms
REPLACE_GOALS = -confirm.limit 1s
BACKLOG_GOALS = -backlog.timed

# Which tests make up a suite. A pattern that finds no test is an error, not a pass.
KILL_TESTS    = ^TestKill
MODEL_TESTS   = ^TestModel
MACHINE_TESTS = ^Test(Machine|Salvage)
CRASH_TESTS   = ^TestCrash
FAULT_TESTS   = ^Test(EveryCallFails|CompactFails|FaultEveryCall|EveryCallStalls|FaultEveryCallStalls)$$
SIM_TESTS     = ^TestSim
REMOTE_TESTS  = ^Test(Semantics|Active|Length|TTL|Delay|Poison|DeadLetterToAQueue|TransientMessage)

# The race detector leaves these out, which would take most of its time. The first work on one goroutine, or on some that share nothing. The
# others try with many clocks and damaged files what is tried anyway. So it is with whole packages: theirs is one goroutine, or a process.
RACE_ALONE  = Sim|SimRepeats|MachineModel|MachineScripts|TimetableOverAYear|CronDrawn|RateInEveryStretch|.*Oversize.*
RACE_CLOCKS = Clock(Corrected|WrongBefore|FarOff|SetBackOverRuns)|SemanticsSchedule(CatchesUpToALimit|AfterADownTime)
RACE_FILES  = Repair.*|BackupOfCorruption
RACE_SKIP   = ^Test($(RACE_ALONE)|$(RACE_CLOCKS)|$(RACE_FILES))$$
RACE_WHOLE  = /(bench|cmd|examples|internal/(btree|cli|machine|model|topology|test/(architecture|sim)|wire|zones))(/|$$)

.PHONY: $(shell sed -n 's/^\([a-z0-9-]*\):.*/\1/p' Makefile)

# A target with two hash marks is listed.
help:
	@sed -n 's/^\([a-z0-9-]*\):.*## */\1\t/p' Makefile | expand -t 12
	@echo 'CI is .ci/run. The Makefile describes the single suites, which check-all, long and speed run.'

# --- Tiers

test:             ## the tests of the root module, in small sizes and with fixed seeds
	go test ./...

lint:             ## golangci-lint (with go vet and staticcheck) and ESLint, at the versions of CI
	.ci/lint
	.ci/eslint/run

check-all:        ## what is too costly for CI; AREA=cluster runs one area; needs root
	.ci/check-all $(AREA)

long:             ## before a release, after check-all: the suites in large sizes; some hours; needs root and 25 GB of disk
long: KILLS     = 1000
long: EXT4      = 1000
long: XFS       = 200
long: FILLS     = 60
long: COMMANDS  = 1000000
long: SEQUENCES = 20000
long: RUNS      = 100000
long: IMAGES    = 20000
long: SEEDS     = 12
long: OPENS     = 200000
long: BROKERS   = 5000
long: FAULTS    = 3000
long: SOAK      = 10m
long: IDLE      = 20000
long: FUZZTIME  = 70000x
long: EXECS     = 1000000
long: GRAPHS    = 1000
long: CLUSTERS  = 600
long: DURABLE   = 100000
long: PASSES    = 10
long: STRIKES   = 30
long: LEADERS_GOALS =
long: REPLACE_GOALS =
long: BACKLOG_GOALS =
long: invariants model sim remote fuzz soak idle space backlog kill power full crash damage faults
long: replicate cluster cluster-real cluster-damage cluster-backlog leaders members-replace placement backup-memory import-memory raftlog
long: cluster-durable cluster-deploys cluster-scheduler age-cluster outbox-databases

speed:            ## all speed goals, also after a missed one; needs root and an idle machine
	$(MAKE) -k floor rates depth growth backlog unused poison workqueues batch watch remote-figures leaders members-replace

flaky:            ## the tests of both modules TIMES times, beside two busy loops: none may fail by chance
	.ci/flaky $(TIMES)

# --- One process

race:             ## the tests of the root module under the race detector
	go test -count=1 -race -short -timeout 1h -skip '$(RACE_SKIP)' $$(go list ./... | grep -vE '$(RACE_WHOLE)')

invariants:       # the tests of the root module in full size, with the costly assertions on
	go test -tags invariants,long -timeout 1h ./...

model:            # machine and public API in step with naive models
	.ci/suite ./internal/machine "$(MACHINE_TESTS)" -commands $(COMMANDS)
	.ci/suite ./internal/test/api "$(MODEL_TESTS)" -sequences $(SEQUENCES)

sim:              # queues among consumers, clocks and crashes that one seed decides, judged from outside
	.ci/suite ./internal/machine/simulation "$(SIM_TESTS)" -sim.seeds $(RUNS) -v

remote:           # the semantics tests of the public API, with each broker behind a connection
	.ci/suite ./internal/test/api '$(REMOTE_TESTS)' -remote

fuzz:             ## every fuzz target of the module, FUZZTIME each
	.ci/fuzz "$(strip $(FUZZTIME))" $(TARGETS) $(EXECS)

soak:             # everything at once for SOAK: memory, goroutines, descriptors and directory return to where they were
	.ci/suite ./internal/test/suites '^TestSoak$$' -timeout 0 -soak $(SOAK) -v

idle:             # each kind of command alone, IDLE times: directory, memory, goroutines and descriptors return to where they were
	.ci/suite ./internal/test/suites '^TestIdleCommands$$' -timeout 0 -idle.commands $(IDLE) -v

space:            # the directory at rest, with files of the usual size and a million messages passing
	.ci/suite ./internal/test/suites '^TestSpace$$' -space.full -v

# --- Disks

kill:             # kill -9 in a loop, at random and at calls of the file system: nothing confirmed is lost
	.ci/suite ./internal/test/suites "$(KILL_TESTS)" -kills $(KILLS) -flows $(GRAPHS) -v

power:            # the power of real file systems is cut in a loop: nothing confirmed is lost
	.ci/suite ./internal/test/suites '^TestPower' -power.fs ext4 -power.cuts $(EXT4) -v
	.ci/suite ./internal/test/suites '^TestPower' -power.fs xfs -power.cuts $(XFS) -v

full:             # real disks fill up, and have space again: nothing confirmed is lost, and all goes on by itself
	.ci/suite ./internal/test/suites '^Test(Full$$|CopyOnWrite)' -full.fills $(FILLS) -v

crash:            # power cuts at every write and sync, of the log and of the broker
	.ci/suite ./storage "$(CRASH_TESTS)" -crash.seeds $(SEEDS) -v
	.ci/suite ./internal/test/suites "$(CRASH_TESTS)" -images $(IMAGES) -v

damage:           # damaged directories: each opens with what was written, or says which file is bad
	.ci/suite ./storage '^TestDamage' -damage.opens $(OPENS) -v
	.ci/suite ./internal/test/suites '^TestDamage' -damage.brokers $(BROKERS) -v

faults:           # every call of the file system fails, in every way, or hangs: nothing that was reported is lost
	.ci/suite ./storage "$(FAULT_TESTS)" -faults.points $(FAULTS) -v
	.ci/suite ./internal/test/suites "$(FAULT_TESTS)" -faults.points $(FAULTS) -v

# --- Clusters

race-cluster:     # the tests of the module replicate under the race detector
	cd replicate && go test -count=1 -race -timeout 2h ./...

replicate:        # the tests of the cluster in full size and on disk
	cd replicate && go test -timeout 1h . ./internal/raftlog -long

cluster:          ## CLUSTERS runs of the fault harness with fresh seeds, in virtual time; SETUP=name restricts them to one set-up
	cd replicate && ../.ci/suite ./test/internal/faults '^TestFreshSeeds$$' -timeout 0 -runs $(CLUSTERS) $(if $(SETUP),-setup $(SETUP)) -v

cluster-users:    # the faults of users' own code, each in every set-up of virtual time
	cd replicate && ../.ci/suite ./test/internal/faults '^TestUsersFaultsInEverySetUp$$' -timeout 0 -runs 1 -v

cluster-sick:     # wrong clocks and sick disks, each beyond ReplaceAfter, in every cluster of virtual time
	cd replicate && ../.ci/suite ./test/internal/faults '^TestSickNodesInEverySetUp$$' -timeout 0 -runs 1 -v

cluster-durable:  # over DURABLE durable jobs whose signals race their timeouts, under faults, in each of three set-ups
	cd replicate && ../.ci/suite ./test/internal/faults '^TestDurableJobs$$' -timeout 0 -durable $(DURABLE) -v

cluster-scheduler: # a scheduler that acts on the probes alone replaces PODS pods, and never costs a majority
	cd replicate && ../.ci/suite ./test/internal/faults '^Test(Scheduler|AllNodesStopInSeconds)$$' -timeout 0 -replacements $(PODS) -v

age-service:      # the tutorial's service runs for DAYS virtual days, with a deploy on each: nothing keeps growing
	cd replicate && ../.ci/suite ./test/internal/faults '^TestAgeingService$$' -timeout 0 -days $(DAYS) -v

age-cluster:      # the same for three real nodes during AGE, which begin on the release PREVIOUS; needs root
	cd replicate && ../.ci/suite ./test/internal/faults '^TestAgeingCluster$$' -timeout 0 -age $(AGE) -previous $(PREVIOUS) -v

cluster-deploys:  # five deploys each of a server, a shared directory and three nodes, as real processes: no job is disturbed; needs root
	cd replicate && ../.ci/suite ./test/internal/faults '^TestDeploys$$' -processes -v

cluster-chart:    # the Helm chart, Compose files and systemd units as real processes; SCENARIO=scaling runs one; needs root
	helm=$$(.ci/tool helm) && compose=$$(.ci/tool docker-compose) && cd replicate && ../.ci/suite ./test/internal/deploy '^Test' \
		$(if $(SCENARIO),-run '^TestScenarios/^$(SCENARIO)$$') -parallel 4 -v -helm "$$helm" -compose "$$compose" -previous $(PREVIOUS)

cluster-real:     # every fault kind with real processes, networks and disks; further PASSES have each in every set-up; needs root
	cd replicate && ../.ci/suite ./test/internal/faults '^TestEveryFault$$' -timeout 0 -processes -rounds $(PASSES) -v

upgrade:          # three processes of the release PREVIOUS are upgraded one by one under load; fails if the clone lacks that commit
	cd replicate && ../.ci/smoke . '^TestClusterUpgrade' -upgrade $(PREVIOUS)

leaders:          # the leader is killed and shut down ROUNDS times: judges losses, duplicates, pauses and needless elections
	cd replicate && ../.ci/suite ./test/internal/faults '^TestLeaders$$' -timeout 0 -leaders $(ROUNDS) $(LEADERS_GOALS) -v

members-replace:  # all nodes are replaced under load: no call fails, and no confirm takes more than a second; needs root
	cd replicate && ../.ci/suite ./test/internal/faults '^TestReplacingAllNodes$$' -processes $(REPLACE_GOALS) -v

cluster-backlog:  # 5 GB wait in three processes: memory, a restart, a node that catches up or joins; needs root and 25 GB
	cd replicate && ../.ci/suite ./test/internal/faults '^TestBacklog' -timeout 0 -backlog 5000000 -v

cluster-damage:   # a file of one node is damaged, 300 times: the node says so or is whole, and nothing is lost
	cd replicate && ../.ci/suite . '^TestDamagedNode$$' -damages 300 -v

placement:        # the replica planner in simulated clusters of up to 64 nodes
	cd replicate && ../.ci/suite ./internal/placement '^Test(LargeCluster|OverlappingEvents)$$' -v

backup-memory:    # backups and DeleteIf in a cluster, and the peak memory of a backup with 5 GB waiting; needs 11 GB of disk
	cd replicate && ../.ci/suite . '^Test(Backup|DeleteIf)' -long -v

import-memory:    # the peak memory of Import and Restore with 5 GB waiting; needs 16 GB of disk
	cd replicate && ../.ci/suite . '^TestImportMemory$$' -timeout 1h -long -v

raftlog:          # the Raft library's own tests of log stores, on ours
	.ci/raftlog

# --- Compatibility with the release PREVIOUS

compatible-api:   # apidiff finds no break in the published modules
	.ci/compatible api $(PREVIOUS)

compatible-modules: # its replicate, otelbourse and watermillbourse compile with this root module
	.ci/compatible modules $(PREVIOUS)

compatible-cluster: # four of its nodes are upgraded one by one under load
	cd replicate && ../.ci/smoke . '^TestRollingUpgradeWithJoin$$' -upgrade $(PREVIOUS)

compatible-rollback: # all four are upgraded with their features held, and go back to it
	cd replicate && ../.ci/smoke . '^TestRollbackWithHeldFeatures$$' -upgrade $(PREVIOUS)

compatible-clients: # its clients work with these servers, and the reverse
	.ci/compatible clients $(PREVIOUS)

compatible-older: # the same checks from earlier releases; 979eacf is the last one whose nodes announce no features
	$(MAKE) upgrade PREVIOUS=979eacf
	$(MAKE) compatible-api compatible-modules compatible-cluster compatible-clients PREVIOUS=4df596c9

# --- Planted bugs, each of which the tests must find; BUG='a TTL passes late' runs those whose names match

PLANTED = "^TestPlanted$$/$(BUG)" -timeout 0 -planted

planted-machine:  # those in the state machine, for the simulation
	.ci/smoke ./internal/machine/simulation $(PLANTED)

planted-log:      # early confirms and deliveries of a single process, for its power cuts
	.ci/smoke ./internal/test/suites $(PLANTED)

planted-raftlog:  # those in the log store of a node
	cd replicate && ../.ci/smoke ./internal/raftlog $(PLANTED)

planted-cluster:  # those for the fault harness
	cd replicate && ../.ci/smoke ./test/internal/faults $(PLANTED)

planted-outbox:   # those in package outbox, for its kill test on PostgreSQL; needs micromamba
	servers=$$(.ci/databases) && cd outbox/dbtest && ../../.ci/smoke ./killtest $(PLANTED) -servers "$$servers"

planted-programs: # those in package durable and in Once, for the drawn durable programs
	cd outbox/dbtest && ../../.ci/smoke . $(PLANTED)

# --- Clients, the web UI and integrations

amqp091:          # the integration suite of RabbitMQ's Go client against package amqp; most of its time is waiting
	.ci/amqp091

amqp-clients-short: # AMQP clients on a cluster, and jobs between Go and Python; needs Debian's package python3-pika
	cd amqp/clienttest && go test -count=1 -timeout 30m -v .

AMQP_SEQUENCES ?= 200
amqp-differential: # random sequences of AMQP operations on bourse and on RabbitMQ, which it installs; needs micromamba
	.ci/amqp-differential -sequences $(AMQP_SEQUENCES)

browser:          ## the web UI in a real browser; needs chromium on PATH; SCREENSHOTS=folder leaves pictures
	cd admin/browsertest && go test -count=1 . -screenshots "$(abspath $(SCREENSHOTS))"

browser-cluster:  # the web UI, the CLI and the probes against three real nodes, of which two are killed; needs chromium
	cd admin/browsertest && go test -count=1 -run '^TestRealCluster$$' . -cluster -screenshots "$(abspath $(SCREENSHOTS))"

promtool:         # Prometheus's own tool checks a scrape, the alert rules and the dashboard; needs Debian's package prometheus
	go test -count=1 -tags promtool -run '^TestPromtool$$' -v ./admin/internal/prometheus

watermill:        # watermill's own suite in three modes, in memory and on disk; most of its time is waiting
	cd watermillbourse && go test -count=1 -parallel 8 ./...

outbox-databases: # the outbox on DATABASES, which it installs and starts: its semantics, then kill -9 with a fresh seed; needs micromamba
	servers=$$(.ci/databases) && cd outbox/dbtest && go test -count=1 -timeout 30m . ./internal/... \
		-databases $(DATABASES) -servers "$$servers"
	cd outbox/dbtest && BOURSE_TEST_SEED=$${BOURSE_TEST_SEED:-fresh} go test -count=1 -timeout 30m -run DrawnPrograms . -programs 200
	servers=$$(.ci/databases) && cd outbox/dbtest && BOURSE_TEST_SEED=$${BOURSE_TEST_SEED:-fresh} go test -count=1 -timeout 0 -v \
		-run '^TestOutboxUnderKills$$' ./killtest -rounds $(STRIKES) -databases $(DATABASES) -servers "$$servers"

# --- In no tier, since they need other servers or runtimes, or take long

outbox-pgpool:    # the outbox behind Pgpool-II, which sends reads to a lagging replica; needs micromamba and Debian's package pgpool2
	servers=$$(.ci/databases) && cd outbox/dbtest && go test -count=1 -v -run Pgpool . -databases postgres,pq -pgpool -servers "$$servers"

amqp-clients:     # eight client libraries on bourse and RabbitMQ, all of which it installs
	.ci/amqp-clients

amqp-suites:      # the suites of the Java, PHP and watermill clients; needs Debian 12; SUITES=-rabbitmq tests RabbitMQ
	.ci/amqp-suites $(SUITES)

RABBITMQ ?= /usr/lib/rabbitmq/bin
rabbitmq:         # definitions, permissions and a shovel, with a real RabbitMQ; needs Debian's package rabbitmq-server
	go test -count=1 -run '^TestRealRabbitMQ(Certificates)?$$' -v ./admin/internal/definitions ./amqp/internal/deploymenttest \
		-rabbitmq $(RABBITMQ) $(RABBITMQ_FLAGS)
	cd amqp/clienttest && go test -count=1 -run '^TestShovel$$' -v . -shovel $(RABBITMQ)

watermill-cluster: # watermill's suite on three nodes; some minutes
	.ci/watermill-cluster -timeout 1h

windows:          # what uses files, and the job queue, as Windows programs under Wine; needs root or sudo
	.ci/windows

# --- Speed goals

floor:            # fail if the broker is too far from the least that a durable queue must do
	go run ./bench/cmd/w -check

rates:            # fail if the broker is far slower beside a million waiting messages than the floor
	go run ./bench/cmd/w -backlog 1000000 -rounds 3 -check -share 0.5

depth:            # fail if a million waiting messages make an operation slower than a thousand do
	go test -run '^$$' -bench '^BenchmarkDepth$$' ./internal/machine -depth.most 1.2

growth:           # fail if an operation gets slower where there are a hundred times as many things, of each kind
	go run ./bench/cmd/growth -check

backlog:          # fail if BACKLOG messages of 1 KB that wait take too much memory, or an open that finds them too long
	.ci/suite ./internal/test/suites '^TestBacklog$$' -backlog $(BACKLOG) $(BACKLOG_GOALS) -v

unused:           # fail if features that a queue does not use cost its messages anything
	.ci/suite ./internal/machine '^TestUnused'
	go test -run '^$$' -bench '^BenchmarkUnused$$' ./internal/machine -unused.most 1.05

poison:           # fail if a job that always fails takes more than a place: the others keep 95 % of their rate
	.ci/suite ./internal/test/api '^TestPoison'
	go test -run '^$$' -bench '^BenchmarkPoison$$' -benchtime 5s ./internal/test/api -poison.least 0.95

workqueues:       # fail if WorkQueues on three queues has less than 0.7 of the throughput of Work on one
	go test -run '^$$' -bench '^BenchmarkWorkQueues$$' -benchtime 15x ./bench -workqueues.least 0.7

batch:            # fail if the jobs of a flow's batch have less than 0.6 of the throughput of plain jobs, or a million take over 100 MB
	.ci/suite ./flow '^TestBatchMemory$$' -v
	go test -run '^$$' -bench '^BenchmarkBatch$$' -benchtime 7x ./flow -batch.least 0.6

watch:            # fail if a page of 1,000 messages of a million takes 100 ms, or watching 3 % of the rate; three minutes
	go test -run '^$$' -bench '^BenchmarkBrowse$$' -benchtime 100x ./admin -browse.most 100ms
	go test -run '^$$' -bench '^BenchmarkWatch$$' -benchtime 20x ./admin -watch.most 0.03

remote-figures:   # fail if a client in another process is too slow, an idle one too costly, or a takeover too long
	go test -run '^$$' -bench '^BenchmarkRemote' -benchtime 9x ./bench -remote.bounds

# --- Measurements and generated files

bench:            ## the benchmarks of the root module
	go test -run '^$$' -bench . -benchmem ./...

peers:            ## bourse beside RabbitMQ, NATS, River and asynq, whose servers it installs; PEERS_FLAGS takes the flags
	cd bench/peers && go run . -install $(PEERS_FLAGS)

peers-outbox:     # the outbox beside River's InsertTx on one PostgreSQL, which it installs; PEERS_FLAGS=-docs publishes the run
	servers=$$(.ci/databases) && cd bench/peers && go run . outbox -servers "$$servers" $(PEERS_FLAGS)

cluster-figures:  # three nodes beside the Raft library alone, and what idle nodes take; needs root
	cd replicate && go test -run '^$$' -bench ThreeNodes -benchtime 30x -v .
	cd replicate && ../.ci/suite ./test/internal/faults '^TestIdle$$' -idle 20s -v

scale:            # what a message and an idle node cost at 3, 9 and 15 nodes; needs root and an idle machine
	cd replicate && ../.ci/suite ./test/internal/faults '^TestScaleOut$$' -scale 3,9,15 -v

zones:            # regenerate the built-in time zone table from Debian's current tzdata; run apt-get update first
	.ci/zones
