package offsite_test

// Goal: every point of a chain restores to exactly a state that its broker had, with all that was confirmed by then. With Wait no confirmed
// job is lost, and a replaced instance confirms nothing more. A broker never refuses its own directory.
//
// Method: publishers and handlers keep a broker with tiny segments busy, in virtual time. A seed draws the settings, the fate of each
// request, and the order of the events. Afterwards the store is taken back to each of its changes, and restored. The state must equal, byte
// for byte, one that a machine went through, and its jobs must agree with what users were told. A seed repeats the events but not the
// interleaving. With the flag -planted, bugs are planted that this test must find.

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/planted"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

var chains = flag.Int("chains", testenv.Size(testenv.Quick(1, 2), 20), "runs of TestSimulation, of which those with an even seed have Wait")

// simulation is one chain, and the processes that write it.
type simulation struct {
	// Fixed after newSimulation.
	t                      *testing.T
	seed                   int64
	options                offsite.Options
	tuning                 offsite.Tuned
	fsyncTakes, applyTakes time.Duration
	store                  *buckettest.Store
	oracle                 *oracle
	log                    *logText
	jobs                   atomic.Int64
	ended                  sync.WaitGroup // the processes that nobody waits for

	// The test's goroutine owns these.
	dice      *dice
	processes map[*buckettest.Bucket]*process
	live      *process
	outdated  []*storage.MemFS // the disks of earlier processes
	seen      map[string]int   // how often things have happened, in all runs
}

func newSimulation(t *testing.T, seed int64, seen map[string]int) *simulation {
	d := newDice(seed, 0)
	s := &simulation{
		t: t, seed: seed, dice: d, tuning: small, store: buckettest.New().Store, log: new(logText), seen: seen,
		processes:  map[*buckettest.Bucket]*process{},
		fsyncTakes: pick(d, 0, 2*time.Millisecond), applyTakes: pick(d, 0, 50*time.Millisecond, 150*time.Millisecond),
	}
	s.options = offsite.Options{Wait: seed%2 == 0, Keep: pick(d, 5*time.Second, 20*time.Second, time.Hour)}
	s.options.Interval = pick(d, 0, 150*time.Millisecond, 300*time.Millisecond)
	s.tuning.SegmentBytes = pick(d, segmentBytes/2, segmentBytes)
	s.tuning.LinkBytes = pick(d, 4<<10, 64<<10)
	// A broker cannot hand over an engine that is wrapped, and the claim must be enough to lose nothing. So only some chains without Wait
	// have a heartbeat, which is quick enough that most runs get to upload.
	s.tuning.NoLease = seed%4 != 1
	s.tuning.LeaseTick = 100 * time.Millisecond
	s.oracle = newOracle(s.store, s.options.Wait)
	return s
}

func (s *simulation) say(format string, args ...any) {
	fmt.Fprintf(s.log, "time=%s --- %s\n", time.Now().Format("2006-01-02T15:04:05.000"), fmt.Sprintf(format, args...))
}

// events are what can happen to a busy broker. Each leaves one running.
var events = map[string]func(*simulation){
	"a restart":                   func(s *simulation) { s.start(s.closeLive()) },
	"a power cut":                 func(s *simulation) { s.start(s.cutLive()) },
	"a power cut during Close":    func(s *simulation) { s.start(s.cutDuringClose()) },
	"a deploy on an empty disk":   func(s *simulation) { s.replaceDisk(s.closeLive()) },
	"a lost disk":                 func(s *simulation) { s.replaceDisk(s.cutLive()) },
	"an outage":                   (*simulation).outage,
	"a restart in an outage":      (*simulation).restartInOutage,
	"a lost disk after an outage": (*simulation).loseDiskAfterOutage,
	"a takeover":                  func(s *simulation) { s.takeOver(new(storage.MemFS)) },
	"an outdated disk":            (*simulation).returnToOutdatedDisk,
	"Compact":                     (*simulation).compact,
	"a quiet time":                (*simulation).rest,
}

func (s *simulation) run() {
	s.live = s.newProcess(new(storage.MemFS))
	require.NoError(s.t, s.live.open())
	require.NoError(s.t, s.live.broker.Declare(ctx, simulatedTopology...))
	s.catchUp()
	s.live.startUsers()
	for names := slices.Sorted(maps.Keys(events)); len(names) > 0; {
		s.live.network.Store(int32(pick(s.dice, healthy, flaky)))
		elapse(s.dice.upTo(2 * time.Second))
		i := s.dice.intN(len(names))
		s.say("%s", names[i])
		events[names[i]](s)
		names = slices.Delete(names, i, i+1)
	}
	s.catchUp()
	s.live.closing = true
	require.NoError(s.t, s.live.close())
	elapse(time.Minute) // Late requests land.
}

// end ends all processes, so that a failure does not leave the bubble blocked.
func (s *simulation) end() {
	s.ended.Wait()
	for _, p := range s.processes {
		p.cutPower()
		_ = p.close()
	}
}

// abandon ends a process in the background.
func (s *simulation) abandon(p *process) {
	s.seen["moved records"] += int(p.engine.Store().Stats().Moved)
	s.ended.Go(func() { _ = p.close() })
}

func (s *simulation) closeLive() *storage.MemFS {
	s.live.closing = true
	if s.live.close() == nil {
		s.oracle.noteCaughtUp()
	}
	return s.live.cutPower()
}

// cutLive cuts the power at one of the next writes or requests.
func (s *simulation) cutLive() *storage.MemFS {
	s.live.fuse.Store(int32(1 + s.dice.intN(30)))
	for i := 0; i < 100 && !s.live.isCut.Load(); i++ {
		elapse(5 * time.Millisecond)
	}
	defer s.abandon(s.live)
	return s.live.cutPower()
}

func (s *simulation) cutDuringClose() *storage.MemFS {
	s.live.closing = true
	s.live.fuse.Store(int32(1 + s.dice.intN(20)))
	_ = s.live.close()
	return s.live.cutPower()
}

func (s *simulation) replaceDisk(old *storage.MemFS) {
	s.outdated = append(s.outdated, old)
	s.oracle.noteLostDisk()
	if s.options.Wait {
		s.start(new(storage.MemFS))
		return
	}
	s.startEmptyWithoutWait()
}

// startEmptyWithoutWait starts on an empty disk. The broker may restore it only if the last link is from a process that was being closed.
func (s *simulation) startEmptyWithoutWait() {
	elapse(time.Minute) // A link that landed after the restore would rightly make the start fail.
	writer := s.lastWriter()
	p := s.newProcess(new(storage.MemFS))
	err := p.open()
	if err == nil {
		require.True(s.t, writer.closing, "%s has restored by itself, although %s had no Wait and did not close", p.name, writer.name)
		s.seen["automatic restores"]++
		s.adopt(p)
		return
	}
	require.ErrorIs(s.t, err, bourse.ErrForeignDir)
	require.ErrorContains(s.t, err, "RestoreBucket")
	s.seen["lossy restores"]++
	s.start(s.restoreByHand(p.cutPower()))
}

func (s *simulation) lastWriter() *process {
	for _, name := range s.store.Names(links) {
		info, err := offsite.Inspect(s.store.Object(name))
		require.NoError(s.t, err)
		if !info.Claim {
			changes := s.store.Changes()
			return s.processes[changes[slices.IndexFunc(changes, func(c buckettest.Change) bool { return c.Name == name })].By]
		}
	}
	panic("the chain has no link")
}

// restoreByHand calls RestoreBucket until it has created the directory, in spite of power cuts.
func (s *simulation) restoreByHand(disk *storage.MemFS) *storage.MemFS {
	for attempt := 0; ; attempt++ {
		p := s.newProcess(disk)
		s.drawTroubles(p, attempt)
		err := bourse.RestoreBucket(ctx, dataDir, on(s.tuning, p.bucket, p.files()), latest)
		s.say("%s has restored: %v; power cut: %t", p.name, err, p.isCut.Load())
		require.True(s.t, err == nil || p.isCut.Load() || isOutage(err) && attempt < troubledAttempts, "%v", err)
		disk = p.cutPower()
		if _, isLog := filesIn(s.t, disk, dataDir)["FORMAT"]; isLog {
			return disk
		}
	}
}

// troubledAttempts is the number of attempts to start or restore that may have faults.
const troubledAttempts = 3

func (s *simulation) drawTroubles(p *process, attempt int) {
	if attempt >= troubledAttempts {
		return
	}
	p.network.Store(int32(pick(s.dice, healthy, flaky)))
	if s.dice.oneIn(3) {
		p.fuse.Store(int32(1 + s.dice.intN(pick(s.dice, 30, 150))))
	}
}

func isOutage(err error) bool {
	return errors.Is(err, bourse.ErrStorage) && !errors.Is(err, offsite.ErrCorrupt) && strings.Contains(err.Error(), "in the bucket: ")
}

// start starts processes on a disk until one runs. Only the faults of a process may keep it from that.
func (s *simulation) start(disk *storage.MemFS) {
	for attempt := 0; ; attempt++ {
		p := s.newProcess(disk)
		s.drawTroubles(p, attempt)
		err := p.open()
		p.fuse.Store(-1)
		synctest.Wait()
		s.say("%s has started: %v; power cut: %t", p.name, err, p.isCut.Load())
		if err == nil && !p.isCut.Load() {
			s.adopt(p)
			return
		}
		require.NotErrorIs(s.t, err, bourse.ErrForeignDir, p.name)
		overtaken := !s.live.isCut.Load() && errors.Is(err, bourse.ErrStorage) // The download may take longer than Keep.
		require.True(s.t, p.isCut.Load() || (isOutage(err) || overtaken) && attempt < troubledAttempts, "%s does not start: %v", p.name, err)
		s.seen["failed starts"]++
		disk = p.cutPower()
		if err == nil {
			s.abandon(p)
		}
	}
}

// adopt checks the jobs of a process that has started, and gives it users.
func (s *simulation) adopt(p *process) {
	s.live = p
	require.NoError(s.t, s.oracle.checkJobs(p.broker, never, time.Now()), "%s after its start", p.name)
	p.startUsers()
}

// outage is often long enough that a broker without Wait releases segments.
func (s *simulation) outage() {
	s.live.network.Store(int32(unreachable))
	elapse(pick(s.dice, time.Second, 6*time.Second, 6*time.Second))
}

func (s *simulation) restartInOutage() {
	s.outage()
	p := s.newProcess(pick(s.dice, s.cutLive, s.closeLive)())
	p.network.Store(int32(unreachable))
	err := p.open()
	if s.options.Wait {
		require.ErrorIs(s.t, err, bourse.ErrStorage)
		s.start(p.cutPower())
		return
	}
	require.NoError(s.t, err)
	s.adopt(p)
	elapse(s.dice.upTo(2 * time.Second))
}

// loseDiskAfterOutage strikes while the broker catches up, perhaps in the middle of a base that the chain needs.
func (s *simulation) loseDiskAfterOutage() {
	s.outage()
	s.live.network.Store(int32(healthy))
	uploads := func() int {
		isHeartbeat := func(c buckettest.Change) bool { return strings.HasPrefix(c.Name, entries) }
		return len(slices.DeleteFunc(slices.Clone(s.store.Changes()), isHeartbeat))
	}
	for before := uploads(); uploads() < before+3; elapse(10 * time.Millisecond) {
		require.Less(s.t, s.live.stats().Lag, 5*time.Minute, "the uploads do not resume")
	}
	s.replaceDisk(s.cutLive())
}

// takeOver starts a process beside the live one. Without Wait that must be refused.
func (s *simulation) takeOver(disk *storage.MemFS) {
	old := s.live
	if !s.options.Wait {
		s.catchUp() // The bucket must know of the run.
		old.startUsers()
		require.ErrorIs(s.t, s.newProcess(disk).open(), bourse.ErrForeignDir)
		return
	}
	s.start(disk)
	old.network.Store(int32(healthy))
	s.oracle.noteJob("after "+old.name, false)
	err := old.broker.Publish(ctx, job("hot", "after "+old.name))
	require.ErrorIs(s.t, err, bourse.ErrStorage, "%s is replaced, and still confirms", old.name)
	require.Equal(s.t, "replaced", old.stats().State)
	s.outdated = append(s.outdated, old.cutPower())
	s.abandon(old)
	s.seen["takeovers"]++
}

func (s *simulation) returnToOutdatedDisk() {
	if len(s.outdated) == 0 {
		s.replaceDisk(s.cutLive())
	}
	s.catchUp() // The disk is outdated only once the chain has moved on.
	s.live.startUsers()
	i := s.dice.intN(len(s.outdated))
	disk := s.outdated[i]
	s.outdated = slices.Delete(s.outdated, i, i+1)
	s.takeOver(disk)
}

func (s *simulation) compact() { require.NoError(s.t, s.live.engine.Compact(ctx)) }

// rest lets retention and the daily base happen on an idle broker.
func (s *simulation) rest() {
	s.catchUp()
	length := pick(s.dice, time.Minute, 2*time.Hour, day+time.Hour)
	if !s.tuning.NoLease {
		length = time.Minute
	}
	elapse(length)
	s.live.startUsers()
}

// catchUp stops the users, and waits until the broker says that the bucket has everything.
func (s *simulation) catchUp() {
	s.live.network.Store(int32(healthy))
	s.live.awaitUsers()
	awaitNoLag(s.t, s.live.stats)
	s.oracle.noteCaughtUp()
}

// reached is the state that the bucket had from a time on.
type reached struct {
	since time.Time
	state
}

// checkChain checks the store after each link, and after some other changes. At some points it also restores an earlier time.
func (s *simulation) checkChain() {
	for _, p := range s.processes { // With Wait, a process may end with commands that it has uploaded but not applied.
		if p.engine != nil {
			_ = p.disk.Remove(dataDir + "/BUCKET") // Only then it opens without its bucket.
			_, err := brokertest.RecoverEach(dataDir, localOptions(p.disk), s.oracle.noteState)
			require.NoError(s.t, err, p.name)
		}
	}
	var history []reached
	var last state
	for i, c := range s.store.Changes() {
		kind := s.classify(c)
		s.seen[kind]++
		isLink := strings.HasSuffix(kind, "links")
		if kind == "heartbeats" || !isLink && (len(history) == 0 || !s.dice.oneIn(12)) {
			continue
		}
		var err error
		last, err = s.oracle.checkPoint(i+1, last)
		history = append(history, reached{c.At, last})
		if err == nil && s.dice.oneIn(4) {
			err = s.checkEarlierTime(i+1, history)
		}
		require.NoError(s.t, err, "point %d, after one of the %s, %s at %v", i+1, kind, c.Name, c.At)
		s.seen["points"]++
	}
}

func (s *simulation) classify(c buckettest.Change) string {
	switch {
	case strings.HasPrefix(c.Name, "probe"):
		return "probes"
	case strings.HasPrefix(c.Name, entries):
		return "heartbeats"
	case c.Data == nil:
		return "deletions"
	case !strings.HasPrefix(c.Name, links):
		return "parts"
	}
	info, err := offsite.Inspect(c.Data)
	require.NoError(s.t, err)
	switch {
	case info.Claim:
		return "claims"
	case !info.Restorable:
		return "incomplete links"
	}
	return "links"
}

// checkEarlierTime restores a time within Keep: its limit, or that of an earlier point.
func (s *simulation) checkEarlierTime(point int, history []reached) error {
	at := history[s.dice.intN(len(history))].since
	if oldest := history[len(history)-1].since.Add(-s.options.Keep); at.Before(oldest) {
		at = oldest
	}
	then := history[0]
	for _, r := range history {
		if !r.since.After(at) {
			then = r
		}
	}
	s.seen["earlier times"]++
	return s.oracle.checkTime(point, at, then.state)
}

func TestSimulation(t *testing.T) {
	first := testenv.Seed()
	seen := map[string]int{}
	for seed := first; seed < first+int64(*chains) && !t.Failed(); seed++ {
		synctest.Test(t, func(t *testing.T) {
			s := newSimulation(t, seed, seen)
			defer func() {
				if t.Failed() {
					t.Logf("%s\n%+v, fsync %v, apply %v", s.log, s.options, s.fsyncTakes, s.applyTakes)
					t.Logf("replay: BOURSE_TEST_SEED=%d go test -run '^TestSimulation$' ./internal/test/offsite -chains 1", seed)
				}
			}()
			defer s.end()
			s.run()
			s.end()
			s.checkChain()
		})
	}
	t.Logf("%d chains from seed %d: %v", *chains, first, seen)
	if *chains > 1 {
		for _, what := range []string{"parts", "deletions", "moved records", "lossy restores", "takeovers", "earlier times"} {
			require.NotZero(t, seen[what], "the simulation has had no %s", what)
		}
	}
}

var traps = []struct{ name, file, right, wrong, found string }{
	{
		"an end record is uploaded alone", "storage/follower.go",
		"if r.kind != kindEnd {", "if true {", "a read ends with an end record",
	},
	{
		"the last segment keeps its size", "storage/rebuild.go",
		"size: int64(b.end.Offset)}", "size: int64(b.end.Offset) + 4096}", "its restore does not open|does not start|wanted a file of",
	},
	{
		"a base ignores links that are ahead of its mark", "internal/offsite/base.go",
		"logcopy.MarkOf(pinned).Next >= from.Next", "true", "do not continue the log",
	},
	{
		"a confirm does not wait for its upload", "storage/follower.go",
		"return min(fsynced, f.stored.Load())", "return fsynced", "is lost|is back|still confirms",
	},
}

func TestPlanted(t *testing.T) {
	reads := []string{"-test.run=^TestNoReadEndsWithAnEndRecord$"}
	simulation := []string{"-test.run=^TestSimulation$", "-chains=40"}
	var all []planted.Bug
	for _, m := range traps {
		edit := planted.Edit{File: m.file, Right: m.right, Wrong: m.wrong}
		all = append(all, planted.Bug{Name: m.name, Edits: []planted.Edit{edit}, Find: planted.Fails(m.found, reads, simulation)})
	}
	planted.Run(t, all)
}
