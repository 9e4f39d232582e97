package simulation

import (
	"errors"
	"flag"
	"os"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/test/sim"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: queues keep their delivery guarantees whatever consumers, clocks, crashes and the forwarder do. Method: the
// machine, driven by internal/test/sim as a broker drives it; its observer judges each step by what publishers and consumers saw. A
// run has a seed of its own, and a failure prints the command that repeats just that run. This file is the adapter: it puts the
// machine behind sim.System, in the commands and effects of the log.

var (
	simSeeds = flag.Int("sim.seeds", testenv.Size(testenv.Quick(60, 100), 500), "seeds of TestSim")
	simSteps = flag.Int("sim.steps", 500, "commands for each seed of TestSim")
	seedFlag = flag.Uint64("seed", 0, "seed of the first random walk; 0: that of testenv.Seed")
)

// simSystem is a machine as internal/test/sim knows it.
type simSystem struct {
	m   *machine.Machine
	out []machine.Effect
}

func (s *simSystem) Reset() {
	s.m = machine.NewMachine(machine.RoleAll, topology.New(topology.Limits{}))
}

func (s *simSystem) Encode(dst []byte, c *sim.Command) []byte {
	at, queue, consumer := model.Instant(c.At), model.QueueID(c.Queue), model.ConsumerID(c.Consumer)
	switch c.Kind {
	case sim.Publish:
		dst = model.AppendTargets(model.AppendHeader(dst, model.CmdEnqueue, at), simIDs(c.Targets))
		m := model.Message{Priority: c.Message.Priority, TTL: c.Message.TTL, Body: sim.AppendBody(nil, c.Message.Number)}
		m.MaxRetries = c.Message.Retries
		m.GroupID = simGroups[c.Message.Group]
		if c.Message.Key != 0 {
			m.ID = strconv.FormatUint(c.Message.Key, 10)
		}
		if c.Message.ReadyAt != 0 {
			m.DeliverAt = time.Unix(0, c.Message.ReadyAt)
		}
		return model.AppendMessage(dst, &m, model.MessageID{Number: c.Message.Number}, nil)
	case sim.Attach:
		return machine.Attach{Queue: queue, Consumer: consumer, Prefetch: int32(c.Prefetch), Priority: int32(c.Rank)}.AppendTo(dst, at)
	case sim.Lookahead:
		return machine.Lookahead{Queue: queue, Consumer: consumer, Prefetch: int32(c.Prefetch), Window: int32(c.Window)}.AppendTo(dst, at)
	case sim.Detach:
		return machine.Detach{Queue: queue, Consumer: consumer, Failed: c.Lost}.AppendTo(dst, at)
	case sim.Settle:
		return model.Settle{
			Queue: queue, Consumer: consumer, Tag: c.Tag, Slot: c.Slot, Kind: model.SettleKind(c.Settlement), Pause: c.Pause,
		}.AppendTo(dst, at)
	case sim.Save:
		save := machine.SaveProgress{Queue: queue, Consumer: consumer, Tag: c.Tag, Slot: c.Slot, Progress: simProgress(c)}
		return save.AppendTo(dst, at)
	case sim.Record:
		return simRecord(c).AppendTo(dst, at)
	case sim.Signal:
		return simSignal(c).AppendTo(dst, at)
	case sim.Control:
		return machine.ControlGroup{Queue: queue, GroupChange: simGroupChange(c)}.AppendTo(dst, at)
	case sim.AckUpTo:
		return machine.AckUpTo{Queue: queue, Consumer: consumer, Tag: c.Tag}.AppendTo(dst, at)
	case sim.Take:
		return machine.Take{Queue: queue, Consumer: consumer}.AppendTo(dst, at)
	case sim.Tick:
		return machine.AppendTick(dst, at)
	case sim.Open:
		return machine.AppendOpen(dst, at, c.Lost)
	case sim.Declare:
		return machine.AppendDeclare(dst, at, 0, topology.Limits{}, simDeclarations(&c.Spec))
	case sim.Delete:
		only := model.RemoveOnly(0)
		if c.Unused {
			only |= model.OnlyUnused
		}
		if c.Emptied {
			only |= model.OnlyEmpty
		}
		return machine.AppendRemove(dst, at, 0, only, []model.Declaration{model.Settings{Name: c.Spec.Name}})
	case sim.Purge:
		return machine.AppendPurge(dst, at, queue)
	case sim.Change:
		dst = simChange(c).AppendTo(dst, at)
		if c.Change == sim.Edit {
			m := model.Message{Body: sim.AppendBody(nil, c.Message.Number), MaxRetries: c.Message.Retries}
			dst = model.AppendMessage(model.AppendTargets(dst, nil), &m, model.MessageID{Number: c.Message.Number}, nil)
		}
		return dst
	case sim.Move: // made by DeadLetter
	}
	panic("a kind of command that Encode does not know")
}

var simGroups = [...]string{"", "a", "b", "c"}

func simGroupChange(c *sim.Command) model.GroupChange {
	change := model.GroupChange{
		Group: simGroups[c.Message.Group], Action: []model.GroupAction{model.GroupPause, model.GroupResume, model.GroupSetLimits}[c.Action],
		Limits: model.GroupLimits{Concurrency: c.Limits.Most},
	}
	if c.Limits.Every > 0 {
		change.Limits.Rate = model.Rate{Deliveries: 1, Per: c.Limits.Every}
	}
	return change
}

func simProgress(c *sim.Command) string {
	if c.Message.Progress == 0 {
		return ""
	}
	return model.Progress{Done: c.Message.Progress}.Encode()
}

// delivered is the effect of a delivery, with the progress that its consumer would read.
func (s *simSystem) delivered(e *machine.Effect) sim.Effect {
	delivered := simEffect(e, sim.Deliver)
	progress, _ := s.m.Queues[e.Queue].UnackedProgress(e.Consumer, e.Tag, e.Slot)
	delivered.Progress = model.DecodeProgress(progress).Done
	opened, _ := s.m.Queues[e.Queue].UnackedJournal(e.Consumer, e.Tag, e.Slot)
	delivered.Journal = simJournal(opened.Journal)
	return delivered
}

func simChange(c *sim.Command) model.Change {
	return model.Change{
		Queue: model.QueueID(c.Queue), Position: model.Position{Seq: c.Seq}, Priority: c.Message.Priority, Ref: logapi.Ref(c.Ref),
		What: []model.ChangeKind{
			model.ChangeCancel, model.ChangePromote, model.ChangePriority, model.ChangeEdit, model.ChangeReplay,
		}[c.Change],
	}
}

// Resend sends the message as one that was rejected, with its history and without what it said of its time.
func (s *simSystem) Resend(dst []byte, c *sim.Command, read []byte) []byte {
	var p storedMessage
	simRead(&p, read)
	p.message.TTL = 0
	p.message.DeliverAt = time.Time{}
	p.deaths = model.AddDeath(p.deaths, model.Death{Queue: "elsewhere", Reason: model.ReasonRejected, Count: 1})
	dst = model.AppendTargets(simChange(c).AppendTo(dst, model.Instant(c.At)), simIDs(c.Targets))
	job := model.Carried{Progress: simProgress(c), Journal: s.journalOf(c)}
	return model.AppendResumed(dst, &p.message, nil, model.MessageID{}, p.deaths, job)
}

// storedMessage is a message as a command holds it.
type storedMessage struct {
	message model.Message
	deaths  []model.Death
}

// simRead takes the message out of the command that holds it.
func simRead(p *storedMessage, cmd []byte) {
	var env model.Envelope
	err := env.Find(cmd)
	if err == nil {
		p.deaths, err = model.DecodeDeaths(env.Deaths)
	}
	if err == nil {
		err = env.Message(slices.Clone(cmd), &p.message)
	}
	if err != nil {
		panic(err)
	}
}

func simIDs(ids []uint64) []model.QueueID {
	out := make([]model.QueueID, len(ids))
	for i, id := range ids {
		out[i] = model.QueueID(id)
	}
	return out
}

// simDeclarations is a queue and the exchanges that dead messages go through.
func simDeclarations(s *sim.Spec) []model.Declaration {
	q := model.Settings{
		Name: s.Name, Priorities: s.Levels, MaxRetries: s.Retries, AckDeadline: s.Deadline, TTL: s.TTL,
		Dedup: model.Dedup{Window: s.Window}, SingleActiveConsumer: s.Single, Concurrency: s.Most, Status: simStatus(s),
		GroupConcurrency: model.NoLimit,
		Retry: model.Backoff{Min: s.Retry.Min, Max: s.Retry.Max, Factor: float64(s.Retry.Percent) / 100,
			Jitter: float64(s.Retry.Jitter) / 100},
	}
	q.GroupMaxMessages = 1000 * int64(s.Most) // no run holds that many messages, so it must refuse none
	q.Retry.Pauses = append(q.Retry.Pauses, s.Retry.Pauses[:s.Retry.Listed]...)
	switch s.Retries {
	case 0:
		q.MaxRetries = model.NoRetry
	case sim.Unlimited:
		q.MaxRetries = model.NoLimit
	}
	switch s.Dead {
	case sim.DeadParked:
	case sim.DeadDropped:
		q.DeadLetter.Discard = true
	case sim.DeadDirect:
		q.DeadLetter = model.DeadLetter{Exchange: "dead", RoutingKey: s.DeadTo}
	case sim.DeadFan:
		q.DeadLetter.Exchange = "fan"
	case sim.DeadMissing:
		q.DeadLetter.Exchange = "missing"
	}
	ds := []model.Declaration{
		route.Exchange{Name: "dead"}, route.Exchange{Name: "fan", Kind: route.Fanout}, q,
		route.Binding{Exchange: "dead", Queue: s.Name, Key: s.Name},
	}
	if s.Joined {
		ds = append(ds, route.Binding{Exchange: "fan", Queue: s.Name})
	}
	return ds
}

// DeadLetter does what the broker does with a forward effect: it routes the dead letter, and encodes the command that moves it.
func (s *simSystem) DeadLetter(dst []byte, at int64, from *sim.Effect, dead []byte) ([]byte, []uint64) {
	e := machine.Effect{
		Kind: machine.EffectForward, Queue: model.QueueID(from.Queue), Seq: from.Seq, Failures: from.Failures,
		Reason: model.DeathReason(from.Reason), At: model.Instant(from.At),
	}
	var p storedMessage
	simRead(&p, dead)
	def, _ := s.m.Topology.QueueByID(e.Queue)
	ids, deaths, _ := machine.RouteDead(s.m.Topology, def, &e, 0, &p.message, p.deaths)
	dst = model.AppendTargets(model.AppendMove(dst, model.Instant(at), e.Queue, e.Seq), ids)
	targets := make([]uint64, len(ids))
	for i, id := range ids {
		targets[i] = uint64(id)
	}
	source := s.m.Queues[e.Queue]
	carried, _ := source.Carried(source.DyingPosition(e.Seq))
	return model.AppendResumed(dst, &p.message, nil, model.MessageID{}, deaths, carried), targets
}

func (s *simSystem) Body(cmd []byte) []byte {
	var env model.Envelope
	err := env.Find(cmd)
	if err != nil {
		panic(err)
	}
	return env.Body
}

func (s *simSystem) Apply(ref uint64, cmd []byte, out *sim.Outcome) {
	var res machine.Applied
	res, s.out = s.m.Apply(logapi.Ref(ref), cmd, s.out[:0])
	out.Kept = res.Kept
	switch code := res.Answer.Code; {
	case code >= machine.AnswerNumber:
		out.Code = sim.Number
		out.Number = code - machine.AnswerNumber
	case code == machine.AnswerOK:
		if model.CommandKind(cmd[0]) == model.CmdRecord {
			e := machine.DecodeRecorded("", res.Answer.Data)
			out.Entry = sim.Entry(e.Kind)
			out.Value = simValue(e)
		}
		if model.CommandKind(cmd[0]) == model.CmdTake {
			e, err := machine.DecodeDelivery(res.Answer.Data)
			if err != nil {
				panic(err)
			}
			out.Delivery = s.delivered(&e)
		}
	default:
		out.Code = map[uint64]sim.Code{
			machine.AnswerGone: sim.Gone, machine.AnswerStale: sim.Stale, machine.AnswerEmpty: sim.Empty, machine.AnswerError: sim.Refused,
			machine.AnswerAbsent: sim.Absent, machine.AnswerNotWaiting: sim.Busy, machine.AnswerHeld: sim.Held,
			machine.AnswerConflict: sim.Conflict,
		}[code]
	}
	s.effects(out)
}

func (s *simSystem) effects(out *sim.Outcome) {
	for i := range s.out {
		e := &s.out[i]
		var kind sim.EffectKind
		switch e.Kind {
		case machine.EffectDeliver:
			out.Effects = append(out.Effects, s.delivered(e))
			continue
		case machine.EffectWithdraw:
			kind = sim.Withdraw
		case machine.EffectGone:
			kind = sim.QueueGone
		case machine.EffectForward:
			kind = sim.Forward
		case machine.EffectFree:
			kind = sim.Free
		case machine.EffectWake:
			out.Woken = true
			out.Wake = int64(e.At)
			continue
		case machine.EffectActive:
			kind = sim.Active
		case machine.EffectTopology, machine.EffectDeleted:
			continue
		}
		out.Effects = append(out.Effects, simEffect(e, kind))
	}
}

func simEffect(e *machine.Effect, kind sim.EffectKind) sim.Effect {
	return sim.Effect{
		Kind: kind, Reason: sim.Reason(e.Reason), Queue: uint64(e.Queue), Consumer: uint64(e.Consumer), Tag: e.Tag, Slot: e.Slot,
		Seq: e.Seq, Ref: uint64(e.Ref), Deliveries: e.Deliveries, Failures: e.Failures, At: int64(e.At), Arrived: int64(e.Arrived),
		CanWait: e.CanWait,
	}
}

func (s *simSystem) Lead(out *sim.Outcome) {
	s.out = s.m.Lead(s.out[:0])
	s.effects(out)
}

func (s *simSystem) Snapshot(dst []byte) []byte { return s.m.AppendTo(dst) }

func (s *simSystem) Restore(snapshot []byte, keep func(uint64)) error {
	m, err := machine.DecodeMachine(snapshot, func(ref logapi.Ref) { keep(uint64(ref)) })
	if err == nil {
		s.m = m
	}
	return err
}

func (s *simSystem) QueueID(name string) uint64 {
	def, _ := s.m.Topology.Queue(name)
	return uint64(def.ID)
}

func (s *simSystem) Counts(id uint64) (sim.Counts, bool) {
	q := s.m.Queues[model.QueueID(id)]
	if q == nil {
		return sim.Counts{}, false
	}
	holds := q.Stats()
	return sim.Counts{
		Ready: holds.Ready, Unacked: holds.Unacked, Delayed: holds.Delayed, Dying: holds.Dying,
		Enqueued: q.Count.Enqueued, Delivered: q.Count.Delivered, Acked: q.Count.Acked, Failed: q.Count.Failed,
		Released: q.Count.Released, TimedOut: q.Count.TimedOut, Dead: q.Count.Dead, Expired: q.Count.Expired,
		Discarded: q.Count.Discarded, Moved: q.Count.Moved, Purged: q.Count.Purged,
		Cancelled: q.Count.Cancelled, Replayed: q.Count.Replayed, Duplicates: q.Count.Duplicates,
	}, true
}

func (s *simSystem) Check() { s.m.Check() }

func TestSim(t *testing.T) {
	first := *seedFlag
	if first == 0 {
		first = uint64(testenv.Seed())
	}
	seeds := *simSeeds
	if testing.Short() {
		seeds = min(seeds, 300)
	}
	var (
		next   atomic.Int64
		failed atomic.Bool
		all    sync.WaitGroup
		mu     sync.Mutex
		total  sim.Report
	)
	for range runtime.GOMAXPROCS(0) {
		all.Go(func() { // ends with the last seed, or the first failure
			runner := sim.NewRunner(&simSystem{})
			var sum sim.Report
			for !failed.Load() {
				n := next.Add(1) - 1
				if n >= int64(seeds) {
					break
				}
				report, err := runner.Run(first+uint64(n), *simSteps)
				if err != nil {
					failed.Store(true)
					simFailed(t, first+uint64(n), err)
					return
				}
				sum.Add(&report)
			}
			mu.Lock()
			total.Add(&sum)
			mu.Unlock()
		})
	}
	all.Wait()
	if t.Failed() {
		return
	}
	t.Logf("seed %d: %+v", first, total)
	if seeds >= 1000 && *simSteps >= 500 {
		simTame(t, &total)
	}
}

func simFailed(t *testing.T, seed uint64, err error) {
	var f *sim.Failure
	if errors.As(err, &f) {
		for _, c := range f.Last {
			t.Log(c)
		}
	}
	t.Errorf("seed %d: %v", seed, err)
	t.Logf("replay: go test ./internal/machine/simulation -run '^TestSim$' -sim.seeds 1 -sim.steps %d -seed %d", *simSteps, seed)
}

// simTame fails if something hardly happened.
func simTame(t *testing.T, r *sim.Report) {
	for name, n := range map[string]int{
		"deaths": r.Deaths, "moves": r.Moves, "repeated moves": r.Repeated, "parked messages": r.Parked, "deadlines": r.Deadlines,
		"expired messages": r.Expired, "delays": r.Delayed, "stale answers": r.Stale, "takes": r.Taken, "kills": r.Kills,
		"power cuts": r.PowerCuts, "commands lost with them": r.LostCommands, "unknown outcomes": r.Unknown,
		"snapshots": r.Snapshots, "restores": r.Restores, "vanished consumers": r.Vanished, "deleted queues": r.Deleted,
		"purges": r.Purged, "amendments": r.Changed, "repeated publishes": r.Repetitions, "late ticks": r.LateTicks,
		"activations": r.Activated, "saves of progress": r.Saved, "suspensions": r.Suspended, "signals": r.Signalled,
		"changes of message groups": r.Controlled,
	} {
		if n < r.Runs/4 {
			t.Errorf("the simulation is too tame: only %d %s in %d runs", n, name, r.Runs)
		}
	}
}

// TestSimRepeats: equal seeds give equal runs, down to the bytes of the log and of the last snapshot.
func TestSimRepeats(t *testing.T) {
	one, other := sim.NewRunner(&simSystem{}), sim.NewRunner(&simSystem{})
	seen := map[uint64]bool{}
	for seed := range uint64(20) {
		a, err := one.Run(seed, 300)
		if err != nil {
			t.Fatal(err)
		}
		_, err = other.Run(seed+100, 50)
		if err != nil { // what a runner did before must not count
			t.Fatal(err)
		}
		b, err := other.Run(seed, 300)
		if err != nil {
			t.Fatal(err)
		}
		if a != b {
			t.Errorf("seed %d: %+v, and again %+v", seed, a, b)
		}
		if seen[a.Trace] {
			t.Errorf("seed %d ran like another", seed)
		}
		seen[a.Trace] = true
	}
}

// TestMain makes blocks small, so that short runs fill many.
func TestMain(m *testing.M) {
	testenv.CollectRarely()
	machine.ShrinkBlocks()
	btree.ShrinkBlocks()
	os.Exit(m.Run())
}
