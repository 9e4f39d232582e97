package machine

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: no input breaks an invariant or a decoder. Method: FuzzMachine makes valid commands of bytes, with an
// interpreter that needs no knowledge of the machine, and checks the invariants after each. The others
// give bytes to one decoder each: it must not panic, and what it accepts must come out again as it went in.

// fuzzLimit keeps one input fast.
const fuzzLimit = 150

// interpreter makes commands out of bytes, and remembers deliveries so that settlements can hit.
type interpreter struct {
	in         []byte
	now        model.Instant
	m          *Machine
	ref        logapi.Ref
	held       map[logapi.Ref]int
	deliveries []model.Settle
	dying      []Effect
	out        []Effect
	durable    bool // it also makes the commands of durable jobs
	leased     bool // and those of clients' leases
}

func (p *interpreter) byte() int {
	if len(p.in) == 0 {
		return 0
	}
	b := p.in[0]
	p.in = p.in[1:]
	return int(b)
}

func (p *interpreter) queue() model.QueueID { return model.QueueID(p.byte() % 6) }

func (p *interpreter) consumer() model.ConsumerID {
	return model.ConsumerID(p.m.session)<<32 | model.ConsumerID(p.byte()%5)
}

func (p *interpreter) unacked() model.Settle {
	if len(p.deliveries) == 0 {
		return model.Settle{Queue: p.queue(), Consumer: p.consumer(), Tag: 1}
	}
	return p.deliveries[p.byte()%len(p.deliveries)]
}

func (p *interpreter) declaration() model.Settings {
	b := p.byte()
	limited := p.byte() // half of the queues have a limit
	def := model.Settings{
		MaxMessages: int64(limited % 2 * (1 + limited/32)), MaxBytes: int64(limited % 2 * (limited & 64) * 4),
		Overflow: []model.Overflow{model.RejectPublish, model.DropHead, model.Block}[limited%2*(limited/2%3)],
		Name:     fmt.Sprintf("q%d", b%3), Priorities: []int{1, 2, 100, 256}[b/3%4],
		MaxRetries:  []int{0, 1, model.NoRetry, model.NoLimit}[b/12%4],
		Retry:       []model.Backoff{{}, {Min: time.Second, Max: 4 * time.Second, Factor: 1.5, Jitter: 0.5}}[b/48%2],
		AckDeadline: []time.Duration{time.Second, time.Minute}[b/96%2], DeadLetter: model.DeadLetter{Discard: b >= 192},
		Dedup: []model.Dedup{
			{}, {Window: time.Second, OnDuplicate: model.BumpWaiting}, {UntilDone: true, OnDuplicate: model.ReplaceWaiting, MaxIDs: 2},
		}[b%3],
		Inbox: []model.InboxMemory{{}, {Window: time.Second, MaxIDs: 2}}[b/3%2],
	}
	def.Retry.AtTail = b%5 == 0
	def.Status = []model.StatusMemory{{}, {Window: 5 * time.Second, MaxBytes: model.MinStatusBytes}}[limited/4%2]
	def.Rate = []model.Rate{{}, {}, {Deliveries: 1, Burst: 2}, {Deliveries: 3, Per: 7 * time.Second}}[limited/8%4]
	if f := p.byte(); def.Priorities > 1 {
		def.Fairness = model.Fairness{LowerOneIn: []int{0, 2, 5}[f%3], Aging: []time.Duration{0, time.Second, time.Minute}[f/3%3]}
		def.BumpOnRedelivery = f/9%2 == 1
		def.Expires = []time.Duration{0, time.Second, time.Minute}[f/18%3]
	} else {
		def.SingleActiveConsumer = f%3 == 1
	}
	return def
}

func (p *interpreter) message() *model.Message {
	b := p.byte()
	return &model.Message{Priority: uint8(b), ID: []string{"", "a", "b", "c", "d"}[b%5], GroupID: []string{"", "", "g", "h"}[b/5%4]}
}

// command makes the next command of the input.
func (p *interpreter) command() []byte {
	kind := p.byte()
	p.now += model.Instant(p.byte()) * model.Instant(50*time.Millisecond)
	if kind >= 240 {
		p.now -= model.Instant(time.Second) // a clock that lags
	}
	if p.leased && kind%5 == 4 {
		return p.leasedCommand()
	}
	if p.durable && kind%7 < 3 {
		return p.journalCommand()
	}
	switch kind % 25 {
	case 0, 1, 2, 3:
		cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, p.now), []model.QueueID{p.queue()})
		return model.AppendMessage(cmd, p.message(), model.MessageID{}, nil)
	case 4:
		cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, p.now), []model.QueueID{1, 2, 3, 9})
		return model.AppendMessage(cmd, p.message(), model.MessageID{}, nil)
	case 5, 6:
		return Attach{p.queue(), p.consumer(), int32(p.byte() % 8), int32(p.byte()%3 - 1), false}.AppendTo(nil, p.now)
	case 7:
		return Detach{p.queue(), p.consumer(), p.byte()%2 == 0}.AppendTo(nil, p.now)
	case 8, 9, 10, 11:
		c := p.unacked()
		c.Kind = model.SettleKind(p.byte() % int(model.SettleDone+1))
		if c.Kind == model.SettleDone {
			c.Key = model.KeyOf([]byte{byte(p.byte() % 4)})
		} else if c.Kind != model.SettleAck {
			c.Pause = time.Duration(p.byte()-20) * 100 * time.Millisecond
			c.Note = strings.Repeat("e", kind%3)
		}
		c.Result = strings.Repeat("r", kind/25%3*2000)
		return c.AppendTo(nil, p.now)
	case 12:
		c := p.unacked()
		if b := p.byte(); b >= 128 {
			list := AppendAck(AppendAck(nil, c.Tag, 0, c.Slot), c.Tag+1, c.Tag, model.SlotID(b%4))
			return AppendAcks(nil, p.now, c.Queue, c.Consumer, list, 16)
		} else {
			return AckUpTo{c.Queue, c.Consumer, c.Tag + uint64(b%3)}.AppendTo(nil, p.now)
		}
	case 13:
		return Take{p.queue(), p.consumer()}.AppendTo(nil, p.now)
	case 14:
		if b := p.byte(); b >= 128 {
			c := p.unacked()
			return AppendRecalls(nil, p.now, []Recall{{c.Queue, c.Consumer, c.Tag, int32(b % 8)}})
		} else if b%8 == 7 {
			return AppendWallTick(nil, p.now, model.Instant(b/8-4)*model.Instant(time.Second))
		}
		return AppendTick(nil, p.now)
	case 15:
		b := p.byte()
		if b%8 == 7 {
			c := Clock{Ahead: model.Instant(b/8-16) * model.Instant(time.Second), Offset: model.Instant(b/8-9) * model.Instant(time.Hour)}
			return AppendOpenWithClock(nil, p.now, b >= 128, Clock{}, c)
		}
		return AppendOpen(nil, p.now, b%2 == 0)
	case 16:
		return AppendDeclare(nil, p.now, 0, topology.Limits{}, []model.Declaration{p.declaration()})
	case 17:
		return AppendRemove(nil, p.now, 0, model.RemoveOnly(p.byte()%4),
			[]model.Declaration{model.Settings{Name: fmt.Sprintf("q%d", p.byte()%3)}})
	case 18:
		if b := p.byte(); b >= 128 {
			return AppendPause(nil, p.now, p.queue(), b%3 == 0)
		}
		return AppendPurge(nil, p.now, p.queue())
	case 19, 20:
		return p.amend()
	case 21:
		if kind >= 200 {
			return Rules(p.byte()%2).AppendTo(nil, p.now)
		} else if kind >= 100 {
			return AppendUpdate(nil, p.now, 0, p.declaration())
		}
	case 22:
		d := model.Schedule{Name: fmt.Sprintf("s%d", p.byte()%3), Every: time.Second}
		b := p.byte()
		if b%16 == 13 {
			d.Cron = "@hourly"
			d.Every = 0
		}
		if b%3 == 0 {
			return AppendRemove(nil, p.now, 0, 0, []model.Declaration{d})
		} else if b >= 128 {
			d.CatchUp = model.CatchUp(b % 4 / 2)
			if d.Cron == "" {
				d.Every = time.Duration(b%2+1) * time.Second
			}
			return AppendUpdate(nil, p.now, 0, d)
		}
		return AppendDeclare(nil, p.now, 0, topology.Limits{Schedules: 2}, []model.Declaration{d})
	case 23:
		return p.answerSchedule()
	case 24:
		cmd := model.AppendTargets(AppendBlockedEnqueue(nil, p.now, uint64(p.byte()%4), p.byte()%2 == 0), []model.QueueID{p.queue()})
		return model.AppendMessage(cmd, &model.Message{}, model.MessageID{}, nil)
	}
	source, seq := p.queue(), uint64(p.byte())
	if len(p.dying) > 0 {
		d := p.dying[int(seq)%len(p.dying)]
		source = d.Queue
		seq = d.Seq
	}
	if kind < 60 {
		return AppendForwarded(nil, p.now, source, seq)
	}
	cmd := model.AppendTargets(model.AppendMove(nil, p.now, source, seq), []model.QueueID{p.queue()})
	return model.AppendMessage(cmd, &model.Message{}, model.MessageID{}, nil)
}

// amend returns a Change, usually of a message that exists.
func (p *interpreter) amend() []byte {
	c := model.Change{Queue: p.queue(), What: model.ChangeKind(1 + p.byte()%int(model.ChangeReplay)), Priority: uint8(p.byte())}
	if q := p.m.Queues[c.Queue]; q != nil {
		seen, _ := q.Browse(model.FirstPosition(model.State(1+p.byte()%4)), 255, 1+p.byte()%8, nil)
		if n := len(seen); n > 0 {
			c.Position = seen[n-1].Position
			c.Ref = seen[n-1].Entry.Ref
		}
	}
	if p.byte()%4 == 0 {
		c.Position = model.Position{Seq: c.Position.Seq, State: model.State(p.byte() % 5), Level: uint8(p.byte())}
	}
	cmd := c.AppendTo(nil, p.now)
	switch c.What {
	case model.ChangeEdit:
		return model.AppendMessage(model.AppendTargets(cmd, nil), &model.Message{}, model.MessageID{}, nil)
	case model.ChangeReplay:
		return model.AppendMessage(model.AppendTargets(cmd, []model.QueueID{p.queue()}), &model.Message{Priority: uint8(p.byte())},
			model.MessageID{}, nil)
	}
	return cmd
}

// answerSchedule is an answer for one of the schedules.
func (p *interpreter) answerSchedule() []byte {
	c := model.ScheduleRun{Schedule: model.ScheduleID(p.byte()), Next: p.now + model.Instant(p.byte())*model.Instant(time.Second)/10 + 1}
	if all := p.m.schedules.all; len(all) > 0 {
		a := all[int(c.Schedule)%len(all)]
		c.Schedule = a.ID
		c.Due = a.Due
		c.Next = max(c.Next, a.Due+1)
	}
	if c.Due != 0 {
		c.Outcome = model.RunOutcome(p.byte() % 4)
		if c.Outcome != model.OutcomeNone {
			c.RunAt = c.Due
		}
	}
	cmd := c.AppendTo(nil, p.now)
	if c.Outcome != model.OutcomeHere {
		return cmd
	}
	return model.AppendMessage(model.AppendTargets(cmd, []model.QueueID{p.queue()}), &model.Message{}, model.MessageID{}, nil)
}

// run applies what the input means and returns the log.
func (p *interpreter) run(t require.TestingT) (log [][]byte) {
	p.m = NewMachine(RoleAll, topology.New(topology.Limits{}))
	p.now = model.Instant(1000 * time.Hour) // so that no correction sets the wall clock to before 1970
	p.held = map[logapi.Ref]int{}
	apply := func(cmd []byte) {
		p.ref++
		log = append(log, cmd)
		var res Applied
		res, p.out = p.m.Apply(p.ref, cmd, p.out[:0])
		p.m.Check()
		if res.Kept > 0 {
			p.held[p.ref] = res.Kept
		}
		if model.CommandKind(cmd[0]) == model.CmdTake && res.Answer.Code == AnswerOK {
			e, err := DecodeDelivery(res.Answer.Data)
			require.NoError(t, err)
			p.out = append(p.out, e)
		}
		for _, e := range p.out {
			switch e.Kind {
			case EffectDeliver:
				p.deliveries = append(p.deliveries, model.Settle{Queue: e.Queue, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot})
			case EffectForward:
				p.dying = append(p.dying, e)
			case EffectFree:
				p.held[e.Ref]--
				require.GreaterOrEqual(t, p.held[e.Ref], 0, "freed once too often")
				if p.held[e.Ref] == 0 {
					delete(p.held, e.Ref)
				}
			}
		}
	}
	apply(Rules(len(p.in)%2).AppendTo(nil, p.now))
	apply(AppendOpen(nil, p.now, false))
	for i := range 2 {
		q := model.Settings{Name: fmt.Sprintf("q%d", i), AckDeadline: time.Second, Priorities: 3}
		if i > 0 {
			q.MaxMessages = 4
			q.Overflow = model.Block
		}
		apply(AppendDeclare(nil, p.now, 0, topology.Limits{}, []model.Declaration{q}))
	}
	if p.durable {
		for _, cmd := range p.durableQueue() {
			apply(cmd)
		}
	}
	for len(p.in) > 0 && len(log) < fuzzLimit {
		apply(p.command())
	}
	return log
}

// fuzzSeeds are inputs that reach far: random bytes of a fixed seed.
func fuzzSeeds(f *testing.F) {
	rng := rand.New(rand.NewPCG(7, 7))
	f.Add([]byte{})
	for n := range 6 {
		b := make([]byte, 50*(n+1)+n%2)
		for i := range b {
			b[i] = byte(rng.Uint32())
		}
		f.Add(b)
	}
}

func FuzzMachine(f *testing.F) {
	fuzzSeeds(f)
	f.Fuzz(func(t *testing.T, in []byte) {
		p := &interpreter{in: in, durable: len(in)%4 >= 2, leased: len(in)%3 == 0}
		log := p.run(t)
		// The state is what a snapshot says and what the log gives once more, and refers to what is held.
		want := p.m.AppendTo(nil)
		kept := map[logapi.Ref]int{}
		m, err := DecodeMachine(want, func(ref logapi.Ref) { kept[ref]++ })
		require.NoError(t, err)
		m.Check()
		require.Equal(t, p.held, kept)
		require.True(t, bytes.Equal(want, m.AppendTo(nil)))
		again := NewMachine(RoleAll, topology.New(topology.Limits{}))
		for i, cmd := range log {
			again.Apply(logapi.Ref(i+1), cmd, nil)
		}
		require.True(t, bytes.Equal(want, again.AppendTo(nil)), "the log gives another state")
	})
}

func FuzzSnapshot(f *testing.F) {
	f.Add(NewMachine(RoleAll, topology.New(topology.Limits{})).AppendTo(nil))
	rng := rand.New(rand.NewPCG(8, 8))
	for n := range 6 {
		b := make([]byte, 150*(n+1)+n%2)
		for i := range b {
			b[i] = byte(rng.Uint32())
		}
		p := &interpreter{in: b, durable: n >= 3}
		p.run(f)
		f.Add(p.m.AppendTo(nil))
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		m, err := DecodeMachine(in, func(logapi.Ref) {})
		runtime.ReadMemStats(&after)
		// A level that is not empty costs a block, and a queue its levels: some thousand bytes for a few of input.
		if got := after.TotalAlloc - before.TotalAlloc; got > 1<<20+8192*uint64(len(in)) {
			t.Fatalf("%d bytes of input took %d of memory", len(in), got)
		}
		if err != nil {
			return
		}
		out := m.AppendTo(nil)
		if !bytes.Equal(in, out) {
			// Only a number that was written with more bytes than it needs comes out in another way.
			require.Less(t, len(out), len(in), "a snapshot came back otherwise")
			again, err := DecodeMachine(out, func(logapi.Ref) {})
			require.NoError(t, err)
			require.True(t, bytes.Equal(out, again.AppendTo(nil)))
		}
	})
}

func FuzzAnswerError(f *testing.F) {
	f.Add(appendError(nil, engine.ErrNotFound))
	f.Add(appendError(nil, &engine.InvalidError{Field: "Queue.Name", Reason: "is empty"}))
	differs := engine.FieldDiff{Field: "Priorities", Have: "1", Want: "2"}
	f.Add(appendError(nil, &engine.PreconditionError{Object: `queue "q"`, Fields: []engine.FieldDiff{differs}}))
	f.Fuzz(func(t *testing.T, in []byte) {
		err := DecodeError(in)
		require.Error(t, err)
		again := DecodeError(appendError(nil, err))
		require.Equal(t, err.Error(), again.Error())
		require.Equal(t, sentinelsOf(err), sentinelsOf(again))
	})
}

func FuzzCommandDecode(f *testing.F) {
	f.Add(Attach{1, 2, 3, -4, false}.AppendTo(nil, 4))
	f.Add(model.Settle{Queue: 1, Consumer: 2, Tag: 3, Slot: 4, Kind: model.SettleNack, Pause: -1, Note: "note", Key: model.IDKey{},
		Result: ""}.AppendTo(nil, 5))
	f.Add(Record{1, 2, 3, 4, model.JournalWrite{Kind: model.EntryStep, Name: "step", Value: "5"}}.AppendTo(nil, 6))
	f.Add(Signal{1, model.KeyOf([]byte("id")), "signal", "2"}.AppendTo(nil, 3))
	f.Add(AppendDurableQueue(nil, 1, model.ParkingID))
	f.Add(AttachLeased{Attach{1, 2, 3, -4, true}, testLease, 5}.AppendTo(nil, 6))
	f.Add(Claim{1, 2, testLease, 3, 4, 9, []uint64{5, 8}}.AppendTo(nil, 6))
	f.Add(Leave{1, 2, true}.AppendTo(nil, 3))
	f.Add(AppendRecalls(nil, 5, []Recall{{1, 2, 3, 4}, {2, 3, 4, 5}}))
	f.Add(AppendAcks(nil, 5, 1, 2, AppendAck(AppendAck(nil, 7, 0, 1), 5, 7, 0), 16))
	f.Add(model.Change{Queue: 1, Position: model.Position{Seq: 2, OriginalSeq: 1, At: 3, Slot: 4, State: model.StateDelayed, Level: 5},
		What: model.ChangePriority, Priority: 6, Abort: false, Ref: 7}.AppendTo(nil, 8))
	f.Add(AppendDeclare(nil, 1, 0, topology.Limits{},
		[]model.Declaration{model.Settings{Name: "q"}, route.Exchange{Name: "e"}, route.Binding{Exchange: "e", Queue: "q"}}))
	f.Fuzz(func(t *testing.T, in []byte) {
		for _, decode := range []func(r *wire.Reader) []byte{
			func(r *wire.Reader) []byte { return decodeAttach(r).AppendTo(nil, 0)[model.CommandHeader:] },
			func(r *wire.Reader) []byte { return decodeDetach(r).AppendTo(nil, 0)[model.CommandHeader:] },
			func(r *wire.Reader) []byte { return model.DecodeSettle(r).AppendTo(nil, 0)[model.CommandHeader:] },
			func(r *wire.Reader) []byte { return decodeAckUpTo(r).AppendTo(nil, 0)[model.CommandHeader:] },
			func(r *wire.Reader) []byte { return decodeTake(r).AppendTo(nil, 0)[model.CommandHeader:] },
			func(r *wire.Reader) []byte { return AppendRecalls(nil, 0, decodeRecalls(r))[model.CommandHeader:] },
			func(r *wire.Reader) []byte { return model.DecodeChange(r).AppendTo(nil, 0)[model.CommandHeader:] },
			func(r *wire.Reader) []byte { return model.AppendDeclarations(nil, model.DecodeDeclarations(r)) },
			func(r *wire.Reader) []byte { return decodeRecord(r).AppendTo(nil, 0)[model.CommandHeader:] },
			func(r *wire.Reader) []byte { return decodeSignal(r).AppendTo(nil, 0)[model.CommandHeader:] },
			func(r *wire.Reader) []byte { return decodeClaim(r).AppendTo(nil, 0)[model.CommandHeader:] },
			func(r *wire.Reader) []byte { decodeLimits(r); return nil },
		} {
			r := wire.NewReader(in)
			// What decodes and is written again has at most the bytes that were read: numbers may only get shorter.
			out := decode(&r)
			if r.Err() == nil && len(out) > len(in)-r.Len() {
				t.Fatalf("%x was read from %x", out, in)
			}
		}
		if e, err := DecodeDelivery(in); err == nil {
			require.Equal(t, in, e.appendTo(nil))
		}
		// A machine either refuses a command with a panic that says so, or applies it and is well.
		m := NewMachine(RoleAll, topology.New(topology.Limits{}))
		m.Apply(1, AppendOpen(nil, 1, false), nil)
		if len(in) > 0 && model.CommandKind(in[0]) == model.CmdMember { // nodes join only a log that has been led
			m.Apply(2, AppendLead(nil, 1, Clock{}, time.Minute), nil)
		}
		if len(in) > 0 && decodes(m, in) {
			m.Check()
		}
	})
}

// decodes applies a command and reports whether it decoded.
func decodes(m *Machine, cmd []byte) (ok bool) {
	defer func() {
		if r := recover(); r != nil {
			_, newer := r.(NewerCommand)
			_, unread := r.(Undecodable)
			ok = false
			if !newer && !unread {
				panic(r)
			}
		}
	}()
	m.Apply(2, cmd, nil)
	return true
}

func FuzzRefused(f *testing.F) {
	for _, refused := range [][]Refusal{
		nil, {{Queue: 3, Why: RefusedFull, Size: 100}}, {{1, RefusedWaits, 7, 1 << 40, ""}, {2, RefusedLarge, 1 << 31, 0, ""}},
		{{3, RefusedGroupFull, 7, 0, "group"}},
	} {
		f.Add(refusedAnswer(2, refused).Data)
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		kept, refused, err := DecodeRefused(in)
		if err != nil {
			require.Zero(t, kept)
			require.Empty(t, refused)
			return
		}
		for _, no := range refused {
			require.Contains(t, []RefusalReason{RefusedFull, RefusedLarge, RefusedWaits, RefusedGroupFull, RefusedDuplicate}, no.Why)
		}
		out := refusedAnswer(kept, refused).Data
		require.LessOrEqual(t, len(out), len(in)) // numbers may only get shorter
		again, same, err := DecodeRefused(out)
		require.NoError(t, err)
		require.Equal(t, kept, again)
		require.Equal(t, refused, same)
	})
}
