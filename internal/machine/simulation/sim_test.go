package simulation

import (
	"encoding/json"
	"errors"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/test/patience"
	"github.com/boursemq/bourse/internal/test/sim"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: queues keep their delivery guarantees whatever consumers, clocks, crashes and the forwarder do. Method: the
// machine, driven by internal/test/sim as a broker drives it; its observer judges each step by what publishers and consumers saw. A
// run has a seed of its own, and a failure prints the command that repeats just that run. This file is the adapter: it puts the
// machine behind sim.System, in the commands and effects of the log.

var (
	simSeeds = flag.Int("sim.seeds", patience.Size(100, 500), "seeds of TestSim")
	simSteps = flag.Int("sim.steps", 500, "commands for each seed of TestSim")
	seedFlag = flag.Uint64("seed", 0, "seed of the first random walk; 0: that of patience.Seed")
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
		if c.Message.Key != 0 {
			m.ID = strconv.FormatUint(c.Message.Key, 10)
		}
		if c.Message.ReadyAt != 0 {
			m.DeliverAt = time.Unix(0, c.Message.ReadyAt)
		}
		return model.AppendMessage(dst, &m, model.MessageID{Number: c.Message.Number}, nil)
	case sim.Attach:
		return machine.Attach{Queue: queue, Consumer: consumer, Prefetch: int32(c.Prefetch), Priority: int32(c.Rank)}.AppendTo(dst, at)
	case sim.Detach:
		return machine.Detach{Queue: queue, Consumer: consumer, Failed: c.Lost}.AppendTo(dst, at)
	case sim.Settle:
		return model.Settle{
			Queue: queue, Consumer: consumer, Tag: c.Tag, Slot: c.Slot, Kind: model.SettleKind(c.Settlement), Pause: c.Pause,
		}.AppendTo(dst, at)
	case sim.Save:
		save := machine.SaveProgress{Queue: queue, Consumer: consumer, Tag: c.Tag, Slot: c.Slot, Progress: simProgress(c)}
		return save.AppendTo(dst, at)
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

func simProgress(c *sim.Command) string {
	if c.Message.Progress == 0 {
		return ""
	}
	return model.Progress{Done: c.Message.Progress}.Encode()
}

// lent is the effect of a delivery, with the progress that its consumer would read.
func (s *simSystem) lent(e *machine.Effect) sim.Effect {
	lent := simEffect(e, sim.Deliver)
	progress, _ := s.m.Queues[e.Queue].UnackedProgress(e.Consumer, e.Tag, e.Slot)
	lent.Progress = model.DecodeProgress(progress).Done
	return lent
}

func simChange(c *sim.Command) model.Change {
	return model.Change{
		Queue: model.QueueID(c.Queue), Position: model.Position{Seq: c.Seq}, Priority: c.Message.Priority, Ref: engine.Ref(c.Ref),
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
	return model.AppendResumed(dst, &p.message, nil, model.MessageID{}, p.deaths, simProgress(c))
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
		Dedup: model.Dedup{Window: s.Window}, SingleActiveConsumer: s.Single, Concurrency: s.Most,
		Retry: model.Backoff{Min: s.Retry.Min, Max: s.Retry.Max, Factor: float64(s.Retry.Percent) / 100,
			Jitter: float64(s.Retry.Jitter) / 100},
	}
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
	return model.AppendResumed(dst, &p.message, nil, model.MessageID{}, deaths, s.m.Queues[e.Queue].DyingProgress(e.Seq)), targets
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
	res, s.out = s.m.Apply(engine.Ref(ref), cmd, s.out[:0])
	out.Kept = res.Kept
	switch code := res.Answer.Code; {
	case code >= machine.AnswerNumber:
		out.Code = sim.Number
		out.Number = code - machine.AnswerNumber
	case code == machine.AnswerOK:
		if model.CommandKind(cmd[0]) == model.CmdTake {
			e, err := machine.DecodeDelivery(res.Answer.Data)
			if err != nil {
				panic(err)
			}
			out.Delivery = s.lent(&e)
		}
	default:
		out.Code = map[uint64]sim.Code{
			machine.AnswerGone: sim.Gone, machine.AnswerStale: sim.Stale, machine.AnswerEmpty: sim.Empty, machine.AnswerError: sim.Refused,
			machine.AnswerAbsent: sim.Absent, machine.AnswerNotWaiting: sim.Busy, machine.AnswerHeld: sim.Held,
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
			out.Effects = append(out.Effects, s.lent(e))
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
	}
}

func (s *simSystem) Lead(out *sim.Outcome) {
	s.out = s.m.Lead(s.out[:0])
	s.effects(out)
}

func (s *simSystem) Snapshot(dst []byte) []byte { return s.m.AppendTo(dst) }

func (s *simSystem) Restore(snapshot []byte, keep func(uint64)) error {
	m, err := machine.DecodeMachine(snapshot, func(ref engine.Ref) { keep(uint64(ref)) })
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
		first = uint64(patience.Seed())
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
		"activations": r.Activated, "saves of progress": r.Saved,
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

// Goal: the simulator finds the mistakes that it is there for. Method: each entry of the table is one mistake of its kind, as a
// change to one place of the source. The package is built with that change (go test -overlay; no file here is touched), and
// TestSim must fail in it within plantedSeeds. A place that does not exist any more is an error: the mistake must follow the code.

var simPlanted = flag.Bool("sim.planted", false, "build with each planted mistake, and have TestSim find it")

// plantedSeeds is within how many runs of 500 commands each mistake must be found; plantedFirst is the first of them.
const plantedSeeds, plantedFirst = 200, 1

// mistakes are the planted ones: what in file is replaced by what.
var mistakes = []struct{ name, file, right, wrong string }{
	{"a message that failed is lost", "internal/machine/requeue.go", "\tif pause <= 0 {\n\t\tq.insertReady(e)\n\t\treturn", "\tif pause <= 0 {\n\t\treturn"},
	{"a message that failed comes back at the lowest level", "internal/machine/requeue.go", "\tif pause <= 0 {\n\t\tq.insertReady(e)", "\tif pause <= 0 {\n\t\te.Level = 0\n\t\tq.insertReady(e)"},
	{"a returned message goes behind all others", "internal/machine/readyset.go", "returned); next == nil || first.Seq < next.Seq {", "returned); next == nil || first.Seq > next.Seq {"},
	{"the lowest level goes first", "internal/machine/readyset.go", "return w*64 + bits.Len64(r.occupied[w]) - 1", "return w*64 + bits.TrailingZeros64(r.occupied[w])"},
	{"a failure counts twice", "internal/machine/retrylimit.go", "\te.Failures++\n\tq.Count.Failed++\n\tif !q.spares", "\te.Failures += 2\n\tq.Count.Failed++\n\tif !q.spares"},
	{"the retry limit is one too low", "internal/model/retrypolicy.go", "failures > uint32(", "failures >= uint32("},
	{"a message's own retry limit is ignored", "internal/machine/retrypolicy.go", "cmp.Or(q.retryPolicyOf(e).Limit, ", "cmp.Or(0, "},
	{"a dead letter loses its progress", "internal/machine/extras.go", "x.progress = string(progress)", "x.progress = string(progress[:0])"},
	{"the concurrency is one too high", "internal/machine/joblimits.go", "q.ledger.n >= q.Def.Concurrency", "q.ledger.n > q.Def.Concurrency"},
	{"a cancelled consumer counts as a failure", "internal/machine/requeue.go", "bit(failed)", "bit(true)"},
	{"a lost consumer does not count", "internal/machine/requeue.go", "bit(failed)", "bit(false)"},
	{"each delivery is the first", "internal/machine/queue.go", "\tln.Deliveries++\n", "\tln.Deliveries = 1\n"},
	{"prefetch is one too many", "internal/machine/consumerturns.go", "return c.outstanding < c.prefetch &&", "return c.outstanding <= c.prefetch &&"},
	{"the busiest consumer is served", "internal/machine/consumerturns.go", "return a.outstanding < b.outstanding", "return a.outstanding > b.outstanding"},
	{"a consumer that settles gets nothing more", "internal/machine/acknack.go", "\te := q.ledger.end(s)\n\tq.roster.fix(holder)\n\tswitch", "\te := q.ledger.end(s)\n\t_ = holder\n\tswitch"},
	{"a tag is used again", "internal/machine/unacked.go", "\tc.lastTag++\n", "\tc.lastTag = uint64(c.outstanding) + 1\n"},
	{"another's tag can be acked", "internal/machine/unacked.go", "ln == nil || ln.holder.id != id || ln.tag != tag", "ln == nil || ln.tag != tag"},
	{"an ack up to a tag takes one more", "internal/machine/acknack.go", "q.ledger.slots[c.oldest].tag <= tag {", "q.ledger.slots[c.oldest].tag <= tag+1 {"},
	{"a deadline passes late", "internal/machine/unacked.go", "q.ledger.slots[s].deadline > until {", "q.ledger.slots[s].deadline >= until {"},
	{"a deadline passes early", "internal/machine/unacked.go", "q.ledger.slots[s].deadline > until {", "q.ledger.slots[s].deadline > until+1e9 {"},
	{"an extension does nothing", "internal/machine/acknack.go", "q.ledger.extend(s, q.now+model.Instant(by))", "_ = by"},
	{"a delay ends early", "internal/machine/delay.go", "\t\tif d.at > until {\n", "\t\tif d.at > until+1e9 {\n"},
	{"a TTL passes late", "internal/machine/messagettl.go", "if !ok || next.at > until {", "if !ok || next.at >= until {"},
	{"a returned message does not expire", "internal/machine/messagettl.go", "if at := q.expiry(e); at != 0 {", "if at := q.expiry(e); at != 0 && e.Deliveries == 0 {"},
	{"what must not wait waits", "internal/machine/messagettl.go", "\tfor _, x := range q.lapsing {\n", "\tfor _, x := range q.lapsing[:0] {\n"},
	{"a timer is not moved forward", "internal/machine/timers.go", "if due == 0 || q.timer != 0 && q.timer <= due {", "if due == 0 || q.timer != 0 {"},
	{"a clock goes back", "internal/machine/machine.go", "m.Now = max(m.Now, at+m.Ahead)", "m.Now = at + m.Ahead"},
	{"a dead message is not ordered to be moved", "internal/machine/dyingstate.go", "\tq.dyingBytes += int64(e.Size)\n\treturn append(out, q.forwardEffect(d))", "\tq.dyingBytes += int64(e.Size)\n\treturn out"},
	{"a dead message is moved twice", "internal/machine/dyingstate.go", "\tif res.Kept > 0 {\n\t\t_, out = source.moved(seq, where, out)", "\tif res.Kept > 1 {\n\t\t_, out = source.moved(seq, where, out)"},
	{"a move forgets its queue that is gone", "internal/machine/dyingstate.go", "\tif res.Kept > 0 {\n\t\t_, out = source.moved(seq, where, out)", "\t{\n\t\t_, out = source.moved(seq, where, out)"},
	{"a circle of the dead is not seen", "internal/model/deathhistory.go", "\t\tif h.Queue == target {\n", "\t\tif h.Queue == target+target {\n"},
	{"a moved message keeps its TTL", "internal/machine/deadroute.go", "death.TTL = m.TTL\n\tm.TTL = 0\n", "death.TTL = m.TTL\n"},
	{"a new leader orders no moves", "internal/machine/machine.go", "more && !q.dropped", "more && q.dropped"},
	{"a body is freed while its message is dead", "internal/machine/dyingstate.go", "\tq.dyingBytes += int64(e.Size)\n\treturn append(out, q.forwardEffect(d))", "\tq.dyingBytes += int64(e.Size)\n\treturn append(out, q.forwardEffect(d), Effect{Kind: EffectFree, Ref: e.Ref})"},
	{"purged bodies are kept", "internal/machine/purge.go", "\t\tq.undelayed(&d)\n\t\tout = q.gone(d.Entry, out)", "\t\tq.undelayed(&d)\n\t\tq.gone(d.Entry, nil)"},
	{"a purge takes what is on loan", "internal/machine/purge.go", "\tn := uint64(0)\n\tfor q.ready.n > 0 {", "\tn := uint64(0)\n\tfor q.ledger.n > 0 {\n\t\tout = q.gone(q.ledger.end(q.ledger.oldest), out)\n\t\tn++\n\t}\n\tfor q.ready.n > 0 {"},
	{"a message for several queues is in the first", "internal/machine/machine.go", "Duplicates - before\n\t\tout = m.touch(q, out)\n", "Duplicates - before\n\t\tout = m.touch(q, out)\n\t\tbreak\n"},
	{"a session does not end for its last consumer", "internal/machine/nodes.go", "if gone(c.id) {\n", "if gone(c.id) && len(q.roster.all) > 1 {\n"},
	{"a consumer of an old session attaches", "internal/machine/consumerattach.go", "case c.Consumer.Session() != m.session &&", "case c.Consumer.Session() > m.session &&"},
	{"only ready messages keep a queue from being deleted", "internal/machine/topology.go", "only&model.OnlyEmpty != 0 && q.Size() > 0", "only&model.OnlyEmpty != 0 && q.ready.n > 0"},
	{"consumers are not told of a deleted queue", "internal/machine/purge.go", "\t\tout = append(out, Effect{Kind: EffectGone, Queue: q.Def.ID, Consumer: c.id})\n", ""},
	{"a consumer is not told of a cancelled message", "internal/machine/editmessage.go", "\tout = append(out, Effect{Kind: EffectWithdraw, Queue: q.Def.ID, Consumer: holder.id, Tag: ln.tag})\n", ""},
	{"an edit replaces what was not read", "internal/machine/editmessage.go", "\tcase c.Ref != e.Ref:\n", "\tcase c.Ref > e.Ref:\n"},
	{"an edited body is kept", "internal/machine/editmessage.go", "\tout = append(out, Effect{Kind: EffectFree, Ref: e.Ref})\n", ""},
	{"a replayed message is in both queues", "internal/machine/editmessage.go", "\treturn res, q.replayed(e, out)", "\tq.putBack(p, e)\n\treturn res, out"},
	{"an id is remembered for too long", "internal/machine/dedupindex.go", "\t\tid.until = q.now + model.Instant(d.Window)\n", "\t\tid.until = q.now + 2*model.Instant(d.Window)\n"},
	{"a duplicate is taken", "internal/machine/dedupindex.go", "\tq.Count.Duplicates++\n", "\tq.Count.Duplicates++\n\tif a.Priority == 0 {\n\t\treturn false, 0, out\n\t}\n"},
	{"a snapshot forgets ids", "internal/machine/dedupindex.go", "\t\tx.add(id, limit)\n\t\tlast = id\n", "\t\tlast = id\n"},
	{"a snapshot omits failures", "internal/machine/snapshot.go", "dst = wire.AppendUvarint(dst, uint64(e.Failures))", "dst = wire.AppendUvarint(dst, 0)"},
	{"a snapshot forgets a counter", "internal/machine/snapshot.go", "&c.Released, &c.TimedOut, ", "&c.Released, "},
	{"a snapshot ends delays", "internal/machine/snapshotdecode.go", "d := delayed{at: model.Instant(r.Varint()), Entry: take()}", "d := delayed{at: model.Instant(r.Varint() &^ (1<<62 - 1)), Entry: take()}"},
	{"a snapshot ends deadlines", "internal/machine/snapshotdecode.go", "tag: tag, deadline: deadline, extended: extended}", "tag: tag, deadline: deadline + 1, extended: extended}"},
	{"a snapshot forgets who was served last", "internal/machine/snapshotdecode.go", "c.turn = r.Uvarint()", "c.turn = r.Uvarint() & 0"},
	{"each command activates a consumer", "internal/machine/singleactive.go", "\tif !q.Def.SingleActiveConsumer || q.singleActive.active != nil {\n", "\tif !q.Def.SingleActiveConsumer {\n"},
	{"one who stands by is served", "internal/machine/consumerturns.go", "c.outstanding < c.prefetch && !c.standby", "c.outstanding < c.prefetch"},
	{"the last to come is active next", "internal/machine/singleactive.go", "c.priority > best.priority) {", "c.priority >= best.priority) {"},
	{"a consumer is active only after the dispatch", "internal/machine/machine.go", "q.dispatch(q.elect(q.expire(out)))", "q.elect(q.dispatch(q.expire(out)))"},
	{"a missed deadline ends the activity", "internal/machine/unacked.go", "\t\tq.Count.TimedOut++\n", "\t\tq.Count.TimedOut++\n\t\tholder.standby = q.Def.SingleActiveConsumer\n\t\tq.roster.fix(holder)\n"},
	{"epochs begin anew with each declaration", "internal/machine/singleactive.go", "return uint64(q.Def.ID)<<32 | uint64(q.singleActive.count)", "return uint64(q.singleActive.count)"},
	{"a snapshot takes epochs back", "internal/machine/singleactive.go", "\ta.count = model.DecodeUint32(r)\n", "\ta.count = min(model.DecodeUint32(r), 2)\n"},
	{"jitter is drawn, not computed", "internal/machine/backoff.go", "\treturn route.Mix64(route.Mix64(route.Mix64(uint64(id))^seq) ^ uint64(failures))\n}", "\tscattered++\n\treturn route.Mix64(route.Mix64(route.Mix64(uint64(id))^seq) ^ uint64(failures) ^ scattered)\n}\n\nvar scattered uint64"},
	{"the order comes out of a map", "internal/machine/machine.go", "\tfor _, q := range m.Order {\n\t\tq = m.at(q.Def.ID)\n", "\tfor _, q := range m.Queues {\n\t\tq = m.at(q.Def.ID)\n"},
}

// mistaken is the text of file with the mistake in it.
func mistaken(t *testing.T, file, right, wrong string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "..", file))
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(text), right); n != 1 {
		t.Fatalf("%s holds this %d times, and not once:\n%s", file, n, right)
	}
	return strings.Replace(string(text), right, wrong, 1)
}

// Each mistake has its place in the code as it is now, or the suite that plants them, which takes minutes, would not run when it is asked.
func TestMistakesCanBePlanted(t *testing.T) {
	for _, m := range mistakes {
		t.Run(m.name, func(t *testing.T) { mistaken(t, m.file, m.right, m.wrong) })
	}
}

// plant writes the changed file into a folder of its own and returns the overlay for it.
func plant(t *testing.T, file, right, wrong string) string {
	t.Helper()
	text := mistaken(t, file, right, wrong)
	root, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	planted := filepath.Join(dir, filepath.Base(file))
	replace := map[string]string{filepath.Join(root, "..", "..", "..", filepath.FromSlash(file)): planted}
	if err := os.WriteFile(planted, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	b, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	overlay := filepath.Join(dir, "overlay.json")
	if err := os.WriteFile(overlay, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return overlay
}

var simFound = regexp.MustCompile(`seed (\d+): (\w+): (.*)`)

func TestSimPlanted(t *testing.T) {
	if !*simPlanted {
		t.Skip("a build for each mistake takes minutes: make planted")
	}
	var caught atomic.Int32
	t.Cleanup(func() { // runs when all are through
		t.Logf("%d mistakes planted, %d found", len(mistakes), caught.Load())
	})
	for _, m := range mistakes {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			overlay := plant(t, m.file, m.right, m.wrong)
			// Compiling takes longer than finding the mistake, so the optimizer is off.
			out, err := exec.Command("go", "test", "-vet=off", "-count=1", "-gcflags=github.com/boursemq/bourse/...=-N -l -dwarf=false",
				"-overlay", overlay, "-run", "^TestSim$",
				"-sim.seeds", strconv.Itoa(plantedSeeds), "-seed", strconv.Itoa(plantedFirst), ".").CombinedOutput()
			found := simFound.FindSubmatch(out)
			switch {
			case err == nil:
				t.Errorf("not found in %d runs", plantedSeeds)
			case found == nil:
				t.Errorf("it does not run:\n%s", out)
			default:
				caught.Add(1)
				seed, _ := strconv.Atoi(string(found[1]))
				t.Logf("found in run %d by %s: %s", seed-plantedFirst+1, found[2], found[3])
			}
		})
	}
}

// TestMain makes blocks small, so that short runs fill many.
func TestMain(m *testing.M) {
	machine.ShrinkBlocks()
	os.Exit(m.Run())
}
