package machine

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: journals get along with everything else that a queue does, and survive each way in which a state is copied. Method: random commands
// of the fuzzer go to one machine as they are, to one that is restored from snapshots, and to one that prepares its long commands. The
// simulator judges what the commands answer. Single cases cover what neither reaches.

// durableQueue returns the commands that give the interpreter a queue with the id 4, in which many features meet, and a consumer for it.
func (p *interpreter) durableQueue() [][]byte {
	q := p.declaration()
	q.Name = "q2"
	q.Status = model.StatusMemory{Window: time.Minute}
	q.AckDeadline = time.Minute
	q.Expires = 0
	q.TTL = time.Duration(p.byte()%3) * 20 * time.Second
	return [][]byte{
		AppendDeclare(nil, p.now, 0, topology.Limits{}, []model.Declaration{q}),
		Attach{Queue: 4, Consumer: p.consumer(), Prefetch: 3}.AppendTo(nil, p.now),
	}
}

// journalCommand returns a command of durable jobs, or one that gives the queue with the id 4 more of them.
func (p *interpreter) journalCommand() []byte {
	b, name := p.byte(), string(rune('a'+p.byte()%3))
	switch b % 8 {
	case 0, 1:
		cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, p.now), []model.QueueID{4})
		var job model.Carried
		if b >= 192 {
			kind := []model.EntryKind{model.EntryStep, model.EntrySignal}[b%2]
			job.Journal = model.NewJournal(0).With(model.JournalEntry{Kind: kind, Name: name, Value: "1"})
		}
		return model.AppendResumed(cmd, p.message(), nil, model.MessageID{}, nil, job)
	case 2:
		return Signal{4, model.KeyOf([]byte{'a' + byte(p.byte()%4)}), name, fmt.Sprint(b / 128)}.AppendTo(nil, p.now)
	case 3:
		if b >= 192 {
			return AppendDurableQueue(nil, p.now, p.queue())
		}
		return Attach{Queue: 4, Consumer: p.consumer(), Prefetch: 3}.AppendTo(nil, p.now)
	}
	c := p.unacked()
	if n := len(p.deliveries); n > 0 {
		c = p.deliveries[n-1-p.byte()%min(n, 3)]
	}
	w := model.JournalWrite{Kind: model.EntryStep, Name: name, Value: "1"}
	if b%8 > 4 {
		kind := []model.EntryKind{model.EntryAwaiting, model.EntrySleeping}[b%8/7]
		w = model.JournalWrite{Kind: kind, Name: name, Wait: time.Duration(b/8) * 4 * time.Second}
	}
	return Record{c.Queue, c.Consumer, c.Tag, c.Slot, w}.AppendTo(nil, p.now)
}

func TestJournalsAreAlikeOnAllReplicas(t *testing.T) {
	rng, suspended := rand.New(rand.NewPCG(uint64(testenv.Seed()), 49)), 0
	for run := range testenv.Size(testenv.Quick(3, 8), 400) {
		in := make([]byte, 1000)
		for i := range in {
			in[i] = byte(rng.Uint32())
		}
		log := (&interpreter{in: in, durable: true}).run(t)
		var all [3]*Machine
		for i := range all {
			all[i] = NewMachine(RoleAll, topology.New(topology.Limits{}))
		}
		all[2].step = 1 // it sets purged messages aside
		for i, cmd := range log {
			if i%3 == 0 {
				all[1] = restored(t, all[1])
			}
			all[2].PreparePurge(4)
			var answers [3]Applied
			for j, m := range all {
				answers[j], _ = m.Apply(logapi.Ref(i+1), cmd, nil)
				m.Check()
				require.Equal(t, answers[0], answers[j], "run %d, command %d, machine %d", run, i, j)
				if j > 0 && i%10 == 9 {
					require.True(t, bytes.Equal(all[0].AppendTo(nil), m.AppendTo(nil)), "run %d, command %d, machine %d", run, i, j)
				}
			}
			if q := all[0].Queues[4]; q != nil {
				suspended += q.Stats().Suspended
			}
		}
	}
	require.Greater(t, suspended, 20, "hardly any job was suspended")
}

func (s *single) record(c model.Settle, w model.JournalWrite) logapi.Answer {
	opened, _ := s.q.UnackedJournal(c.Consumer, c.Tag, c.Slot)
	w.Job = opened.Job
	return s.apply(Record{c.Queue, c.Consumer, c.Tag, c.Slot, w}.AppendTo(nil, s.now)).Answer
}

func (s *single) signal(id, name, value string) logapi.Answer {
	return s.apply(Signal{s.q.Def.ID, model.KeyOf([]byte(id)), name, value}.AppendTo(nil, s.now)).Answer
}

var awaitGo = model.JournalWrite{Kind: model.EntryAwaiting, Name: "go", Wait: time.Hour}

// More started jobs than victim looks at are in the way, both among the ready and among the delayed messages.
func TestEvictionSparesStartedJobs(t *testing.T) {
	s := tracking(t, model.Settings{MaxMessages: 1, Overflow: model.DropHead})
	const n = 2*victimScan + 2
	for i := range n {
		s.record(s.deliver(fmt.Sprint(i)), awaitGo)
	}
	for i := range n / 2 {
		s.signal(fmt.Sprint(i), "go", "1")
	}
	for _, m := range []model.Message{{ID: "ready"}, {ID: "delayed", DeliverAt: time.Unix(0, int64(s.now)).Add(time.Minute)}} {
		s.send(m)
		require.Equal(t, model.DeadLength, s.status(m.ID).Reason)
	}
	require.Equal(t, n, s.q.Size())
}

func TestDeadLettersWithJournalsExpire(t *testing.T) {
	s := tracking(t, model.Settings{TTL: time.Second})
	paid := model.NewJournal(7).With(model.JournalEntry{Kind: model.EntryStep, Name: "pay", Value: "1"})
	arrive := func(id string, j model.Journal) {
		cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{s.q.Def.ID})
		s.apply(model.AppendResumed(cmd, &model.Message{ID: id}, nil, model.MessageID{}, nil, model.Carried{Journal: j}))
	}
	arrive("dead letter", paid)
	s.apply(AppendDurableQueue(nil, s.now, s.q.Def.ID))
	arrive("replayed", paid)
	arrive("only signals", model.NewJournal(0).With(model.JournalEntry{Kind: model.EntrySignal, Name: "go", Value: "1"}))
	require.NotZero(t, s.status("only signals").Journal.Origin())
	require.Equal(t, AnswerConflict, s.signal("only signals", "go", "2").Code)
	s.now += model.Instant(time.Minute)
	s.apply(AppendTick(nil, s.now))
	require.Equal(t, []model.Fate{model.FateDead, 0, model.FateDead},
		[]model.Fate{s.status("dead letter").Fate, s.status("replayed").Fate, s.status("only signals").Fate})
}

func TestJournalLimitsOfEarlierRules(t *testing.T) {
	s := tracking(t, model.Settings{})
	s.m.SetRules(RulesTaggedState - 1)
	c, large := s.deliver("job"), strings.Repeat("1", model.MaxValueBytes-2)
	for i := range model.MaxEarlySignalBytes / model.MaxValueBytes {
		require.Equal(t, AnswerOK, s.signal("job", fmt.Sprintf("%02d", i), large).Code)
	}
	require.ErrorContains(t, DecodeError(s.signal("job", "go", "1").Data), "MaxEarlySignalBytes")
	for i := range model.MaxJournalBytes / model.MaxValueBytes {
		w := model.JournalWrite{Kind: model.EntryStep, Name: fmt.Sprintf("%02d", i), Value: large[:len(large)-2*(i/15)]}
		require.Equal(t, AnswerOK, s.record(c, w).Code)
	}
	require.ErrorContains(t, DecodeError(s.record(c, model.JournalWrite{Kind: model.EntryStep, Name: "go", Value: "1"}).Data),
		"MaxJournalBytes")
	require.Equal(t, AnswerOK, s.record(c, awaitGo).Code)
	require.Equal(t, AnswerOK, s.signal("job", "go", large+"11").Code, "the signal that a job waits for needs no room")
	restored(t, s.m).Check()
}

func TestJournalsMoveToAnotherClock(t *testing.T) {
	s := tracking(t, model.Settings{})
	s.record(s.deliver("sleeps"), model.JournalWrite{Kind: model.EntrySleeping, Name: "nap", Wait: time.Hour})
	c := s.deliver("has only begun")
	opened, _ := s.q.UnackedJournal(c.Consumer, c.Tag, c.Slot)
	before, offset := s.status("sleeps"), s.m.Offset
	const by = model.Instant(5 * time.Hour)
	m, err := s.m.prepareMerge(Clock{Ahead: s.m.Ahead + by, Offset: offset - by})
	require.NoError(t, err)
	m.Check()
	after, _ := m.Order[1].Status("sleeps", m.Now)
	require.Equal(t, []any{before.At + offset, before.Journal}, []any{after.At + m.Offset, after.Journal})
	begun, _ := m.Order[1].Status("has only begun", m.Now)
	require.Equal(t, opened.Journal, begun.Journal, "its keys would change")
}

// The publish of another job is lost, so behind the gap the job has another number, and no delivery.
func TestSalvageKeepsJournals(t *testing.T) {
	v := NewSalvager()
	s := &single{t: t, m: NewMachine(RoleAll, topology.New(topology.Limits{})), now: model.Instant(time.Hour)}
	both := func(cmd []byte) Applied {
		res := s.apply(cmd)
		v.Apply(uint64(s.ref), s.ref, cmd, nil)
		v.M.Check()
		return res
	}
	both(AppendOpen(nil, s.now, false))
	both(AppendDeclare(nil, s.now, 0, topology.Limits{}, []model.Declaration{
		model.Settings{Name: "q", Status: model.StatusMemory{Window: time.Hour}},
	}))
	s.q = s.m.Order[1]
	s.finish("lost", "")
	v.BeginGap()
	publish := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{s.q.Def.ID})
	both(model.AppendMessage(publish, &model.Message{ID: "job", GroupID: "g"}, model.MessageID{}, nil))
	for _, w := range []model.JournalWrite{
		{Kind: model.EntryAwaiting, Name: "late", Wait: time.Second}, awaitGo, {Kind: model.EntrySleeping, Name: "nap", Wait: time.Hour},
	} {
		e, err := DecodeDelivery(both(Take{s.q.Def.ID, s.consumer(1)}.AppendTo(nil, s.now)).Answer.Data)
		require.NoError(t, err)
		opened, _ := s.q.UnackedJournal(e.Consumer, e.Tag, e.Slot)
		w.Job = opened.Job
		step := model.JournalWrite{Kind: model.EntryStep, Name: "before " + w.Name, Value: "1", Job: w.Job}
		both(Record{e.Queue, e.Consumer, e.Tag, e.Slot, step}.AppendTo(nil, s.now))
		both(Record{e.Queue, e.Consumer, e.Tag, e.Slot, w}.AppendTo(nil, s.now))
		s.now += model.Instant(time.Minute)
		both(AppendTick(nil, s.now))
		if w.Name == "go" {
			both(Signal{e.Queue, model.KeyOf([]byte("job")), "go", "1"}.AppendTo(nil, s.now))
		}
	}
	want := s.status("job")
	got, _ := v.M.Order[1].Status("job", s.now)
	require.Equal(t, []any{want.Journal, want.At}, []any{got.Journal, got.At})
}

func TestOnlyThePresentDeliveryContinues(t *testing.T) {
	s := tracking(t, model.Settings{})
	c := s.deliver("job")
	begin := func(queue model.QueueID) Applied {
		head := model.Continue{Queue: queue, Consumer: c.Consumer, Tag: c.Tag, Slot: c.Slot}.AppendTo(nil, s.now)
		return s.apply(model.AppendMessage(model.AppendTargets(head, nil), &model.Message{ID: "job"}, model.MessageID{}, nil))
	}
	progress := model.Progress{Done: 3}
	s.apply(SaveProgress{c.Queue, c.Consumer, c.Tag, c.Slot, progress.Encode()}.AppendTo(nil, s.now))
	require.NotEmpty(t, s.status("job").Progress)
	require.Equal(t, Applied{Answer: logapi.Answer{Code: AnswerGone}}, begin(c.Queue+1))
	require.Equal(t, 1, begin(c.Queue).Kept)
	require.Empty(t, s.status("job").Progress)
	require.Equal(t, Applied{Answer: logapi.Answer{Code: AnswerStale}}, begin(c.Queue), "a repeat")
	require.EqualValues(t, 1, s.status("job").Journal.Generation())
}
