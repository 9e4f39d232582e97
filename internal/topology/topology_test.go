package topology

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: declare and remove do what their contracts say, whole or not at all, without
// touching earlier values. Method: examples of each rule; and random changes in lock-step
// with a model that keeps plain lists and routes by their definition.

// checkTopology checks the invariants that stand at topology.
func checkTopology(t require.TestingT, top *Topology) {
	top.Check()
	top.Schedules(func(s *model.ScheduleDef) bool {
		require.Less(t, model.QueueID(s.ID), top.nextID)
		_, queue := top.QueueByID(model.QueueID(s.ID))
		require.False(t, queue, "schedule %q has the id of a queue", s.Name)
		return true
	})
	require.Equal(t, btree.Len(top.queueNames), btree.Len(top.queueIDs))
	btree.Ascend(top.queueIDs, func(n numbered) bool {
		q, ok := top.Queue(n.def.Name)
		require.True(t, ok && q.ID == n.id && n.id < top.nextID && n.id > 0, "queue %q", n.def.Name)
		require.Equal(t, q.Replicas, n.replicas)
		return true
	})
	btree.Ascend(top.updated, func(change updated) bool {
		q, ok := top.QueueByID(change.id)
		require.True(t, ok && change.revision > 0 && change.declared.Name == q.Name, "a change of queue %d", change.id)
		return true
	})
}

// declared returns a topology of ds, which must be acceptable.
func declared(t testing.TB, ds ...model.Declaration) *Topology {
	t.Helper()
	top, _, err := New(Limits{}).Declare(ds)
	require.NoError(t, err)
	return top
}

// routed returns the names of the queues that a message goes to, in the order of Route.
func routed(t testing.TB, top *Topology, exchange, key string, headers map[string]any) []string {
	t.Helper()
	ids, err := top.Route(exchange, key, headers, nil)
	require.NoError(t, err)
	names := []string{}
	for _, id := range ids {
		q, ok := top.QueueByID(id)
		require.True(t, ok, "the id of no queue")
		names = append(names, q.Name)
	}
	return names
}

func TestTopologyStart(t *testing.T) {
	top := New(Limits{})
	q, ok := top.Queue(model.ParkingQueue)
	require.True(t, ok)
	require.Equal(t, model.QueueID(1), q.ID)
	require.Equal(t, model.NoLimit, q.MaxRetries)
	byID, ok := top.QueueByID(1)
	require.True(t, ok)
	require.Equal(t, q, byID)
	require.Equal(t, []string{model.ParkingQueue}, routed(t, top, "", model.ParkingQueue, nil))
	_, ok = top.QueueByID(2)
	require.False(t, ok)
	for range top.Exchanges {
		t.Fatal("the default exchange was not declared")
	}
	checkTopology(t, top)
}

func TestDeclareIsAllOrNothing(t *testing.T) {
	top := declared(t, model.Settings{Name: "q", Priorities: 2}, route.Exchange{Name: "e"})
	before := top.AppendTo(nil)
	rows := []struct {
		last model.Declaration
		want error
		text string
	}{
		{model.Settings{Name: "q"}, engine.ErrPrecondition, `queue "q"`},
		{route.Exchange{Name: "e", Kind: route.Fanout}, engine.ErrPrecondition, `exchange "e"`},
		{model.Settings{Name: "new", Priorities: 3}, engine.ErrPrecondition, `queue "new"`}, // differs from the one in the same call
		{route.Binding{Exchange: "e", Queue: "absent"}, engine.ErrNotFound, `queue "absent"`},
		{route.Binding{Exchange: "absent", Queue: "q"}, engine.ErrNoExchange, `exchange "absent"`},
		{route.Binding{Exchange: "e", Destination: "absent"}, engine.ErrNoExchange, `exchange "absent"`},
		{model.Settings{Name: "\n"}, engine.ErrInvalid, "Queue.Name"},
	}
	for _, row := range rows {
		next, created, err := top.Declare([]model.Declaration{model.Settings{Name: "new"}, route.Exchange{Name: "f"},
			route.Binding{Exchange: "f", Queue: "new"}, row.last})
		require.ErrorIs(t, err, row.want)
		require.ErrorContains(t, err, row.text)
		require.Same(t, top, next)
		require.Empty(t, created)
		require.Equal(t, before, top.AppendTo(nil))
	}
}

func TestDeclareInAnyOrder(t *testing.T) {
	top, created, err := New(Limits{}).Declare([]model.Declaration{
		route.Binding{Exchange: "e", Queue: "b", Key: "k"}, route.Binding{Exchange: "e", Destination: "f", Key: "k"},
		model.Settings{Name: "b"},
		route.Exchange{Name: "e"}, model.Settings{Name: "a"}, model.Settings{Name: "b"}, route.Exchange{Name: "f"}})
	require.NoError(t, err)
	require.Equal(t, []model.QueueDef{{ID: 2, Settings: model.Settings{Name: "b"}.WithDefaults()},
		{ID: 3, Settings: model.Settings{Name: "a"}.WithDefaults()}},
		created)
	require.Equal(t, 2, top.BindingsOf("e"))
	require.Zero(t, top.BindingsOf("f"))
	require.Zero(t, top.BindingsOf("absent"))
	var names []string
	for q := range top.Queues {
		names = append(names, q.Name)
	}
	require.Equal(t, []string{"a", "b", model.ParkingQueue}, names)
	for q := range top.Queues {
		require.Equal(t, "a", q.Name)
		break
	}
}

func TestRedeclareIsNoChange(t *testing.T) {
	ds := []model.Declaration{model.Settings{Name: "q"}, route.Exchange{Name: "c", Kind: route.ConsistentHash}, route.Exchange{Name: "h",
		Kind: route.HeadersMatch},
		route.Binding{Exchange: "c", Queue: "q"}, route.Binding{Exchange: "c", Queue: "q", Weight: -2, Key: "x"},
		route.Binding{Exchange: "h", Queue: "q", Headers: map[string]any{"a": 1, "b": nil}}}
	top := declared(t, ds...)
	same := []model.Declaration{model.Settings{Name: "q", Priorities: 1, MaxRetries: model.DefaultRetries,
		AckDeadline: model.DefaultDeadline},
		route.Binding{Exchange: "c", Queue: "q", Weight: 1}, route.Binding{Exchange: "c", Queue: "q", Weight: -1, Key: "x"},
		route.Binding{Exchange: "h", Queue: "q", Headers: map[string]any{"a": uint8(1), "b": nil}}}
	for _, again := range [][]model.Declaration{nil, ds, same} {
		next, created, err := top.Declare(again)
		require.NoError(t, err)
		require.Same(t, top, next)
		require.Empty(t, created)
	}
	next, _, err := top.Declare([]model.Declaration{route.Binding{Exchange: "c", Queue: "q", Weight: 2}})
	require.NoError(t, err)
	require.Equal(t, 3, next.BindingsOf("c"), "another weight is another binding")
}

func TestDeclareKeepsNothingOfTheCaller(t *testing.T) {
	raw := []byte("raw")
	h := map[string]any{"a": raw}
	top := declared(t, route.Exchange{Name: "h", Kind: route.HeadersMatch}, model.Settings{Name: "q"},
		route.Binding{Exchange: "h", Queue: "q",
			Headers: h})
	before := top.AppendTo(nil)
	raw[0] = 'X'
	h["a"] = 1
	require.Equal(t, before, top.AppendTo(nil))
	require.Equal(t, []string{"q"}, routed(t, top, "h", "", map[string]any{"a": []byte("raw")}))
}

func TestRemove(t *testing.T) {
	top := declared(t, model.Settings{Name: "q"}, model.Settings{Name: "r"}, route.Exchange{Name: "e"},
		route.Exchange{Name: "f", Kind: route.Fanout},
		route.Binding{Exchange: "e", Queue: "q", Key: "k"}, route.Binding{Exchange: "e", Destination: "f", Key: "k"},
		route.Binding{Exchange: "f", Destination: "f"}, route.Binding{Exchange: "f", Queue: "r"}, route.Binding{Exchange: "f", Queue: "q"})

	for _, absent := range []model.Declaration{model.Settings{Name: "x"}, route.Exchange{Name: "x"},
		route.Binding{Exchange: "x", Queue: "q"},
		route.Binding{Exchange: "e", Queue: "x", Key: "k"}, route.Binding{Exchange: "e", Queue: "q", Key: "K"},
		route.Binding{Exchange: "e", Queue: "q", Key: "k", Weight: 3},
		route.Binding{Exchange: "e", Queue: "q", Key: "k", Headers: map[string]any{"a": 1}}} {
		next, removed, err := top.Remove([]model.Declaration{absent})
		require.NoError(t, err)
		require.Same(t, top, next)
		require.Empty(t, removed)
	}
	for _, refused := range []model.Declaration{model.Settings{Name: model.ParkingQueue}, route.Exchange{Name: "bourse.x"}, nil,
		&model.Settings{Name: "q"},
		model.Settings{}} {
		_, _, err := top.Remove([]model.Declaration{refused, model.Settings{Name: "q"}})
		require.ErrorIs(t, err, engine.ErrInvalid)
	}

	// A queue takes its bindings with it; what else it declares does not matter.
	next, removed, err := top.Remove([]model.Declaration{model.Settings{Name: "r"}, model.Settings{Name: "q", Priorities: 99},
		model.Settings{Name: "q"}})
	require.NoError(t, err)
	require.Equal(t, []model.QueueDef{{ID: 3, Settings: model.Settings{Name: "r"}.WithDefaults()},
		{ID: 2, Settings: model.Settings{Name: "q"}.WithDefaults()}},
		removed)
	checkTopology(t, next)
	require.Equal(t, 1, next.BindingsOf("e"))
	require.Equal(t, 1, next.BindingsOf("f"))
	require.Equal(t, []string{"q", "r"}, routed(t, top, "e", "k", nil), "the old value changed")

	// Under the same name it is another queue, without bindings.
	again, created, err := next.Declare([]model.Declaration{model.Settings{Name: "q"}})
	require.NoError(t, err)
	require.Equal(t, model.QueueID(4), created[0].ID)
	_, ok := again.QueueByID(2)
	require.False(t, ok)
	require.Empty(t, routed(t, again, "e", "k", nil))

	// An exchange takes those in both directions.
	next, removed, err = top.Remove([]model.Declaration{route.Exchange{Name: "f"}})
	require.NoError(t, err)
	require.Empty(t, removed)
	checkTopology(t, next)
	require.Len(t, slices.Collect(next.Bindings), 1)
	require.Equal(t, []string{"q"}, routed(t, next, "e", "k", nil))
}

func TestLimits(t *testing.T) {
	top := New(Limits{Queues: 2, Exchanges: 1, Bindings: 2})
	top, _, err := top.Declare([]model.Declaration{model.Settings{Name: "a"}, model.Settings{Name: "b"}, route.Exchange{Name: "e"},
		route.Binding{Exchange: "e", Queue: "a"}, route.Binding{Exchange: "e", Queue: "b"}})
	require.NoError(t, err)
	for _, d := range []model.Declaration{model.Settings{Name: "c"}, route.Exchange{Name: "f"},
		route.Binding{Exchange: "e", Queue: "a", Key: "x"}} {
		_, _, err := top.Declare([]model.Declaration{d})
		require.ErrorIs(t, err, engine.ErrTooMany)
	}
	_, _, err = top.Declare([]model.Declaration{model.Settings{Name: "a"}, route.Exchange{Name: "e"},
		route.Binding{Exchange: "e", Queue: "a"}})
	require.NoError(t, err, "what exists is within the limit")
	less, _, err := top.Remove([]model.Declaration{model.Settings{Name: "b"}})
	require.NoError(t, err)
	_, _, err = less.Declare([]model.Declaration{model.Settings{Name: "c"}, route.Binding{Exchange: "e", Queue: "c"}})
	require.NoError(t, err)

	// Lower limits do not refuse what was stored under higher ones.
	r := wire.NewReader(top.AppendTo(nil))
	lower, err := Read(&r, Limits{Queues: 1, Exchanges: 1, Bindings: 1})
	require.NoError(t, err)
	_, _, err = lower.Declare([]model.Declaration{model.Settings{Name: "c"}})
	require.ErrorIs(t, err, engine.ErrTooMany)
}

func TestAdmit(t *testing.T) {
	limits := Limits{Queues: 2, Exchanges: 2, Bindings: 2, Schedules: 1}
	bound := route.Binding{Exchange: "c", Queue: "a"}
	have := []model.Declaration{model.Settings{Name: "a"}, route.Exchange{Name: "c", Kind: route.ConsistentHash}, bound}
	top := declared(t, have...)
	before := top.AppendTo(nil)
	every := func(name string) model.Schedule { return model.Schedule{Name: name, Every: time.Hour} }
	spelled := bound
	spelled.Weight = 1
	other, otherSpelled := route.Binding{Exchange: "new", Queue: "b", Weight: -1}, route.Binding{Exchange: "new", Queue: "b", Weight: -2}
	hash := route.Exchange{Name: "new", Kind: route.ConsistentHash}
	rows := []struct {
		name  string
		ds    []model.Declaration
		want  []model.Declaration // nil: the same
		wrong string
	}{
		{"nothing", []model.Declaration{}, nil, ""},
		{"what exists", have, nil, ""},
		{"up to the limits", []model.Declaration{model.Settings{Name: "b"}, hash, every("s"), other}, nil, ""},
		{"all of it twice", append(slices.Clone(have),
			append([]model.Declaration{model.Settings{Name: "a", Priorities: 1}, spelled}, have...)...),
			have, ""},
		{"other spellings of a binding to come", []model.Declaration{other, model.Settings{Name: "b"}, hash, otherSpelled, bound, other},
			[]model.Declaration{model.Settings{Name: "b"}, hash, other, bound}, ""},
		{"queues", []model.Declaration{model.Settings{Name: "a"}, model.Settings{Name: "b"}, model.Settings{Name: "d"}}, nil,
			`queue "d": the limit is 2 queues`},
		{"exchanges", []model.Declaration{hash, hash, route.Exchange{Name: "f"}}, nil, `exchange "f": the limit is 2 exchanges`},
		{"schedules", []model.Declaration{every("s"), every("t")}, nil, `schedule "t": the limit is 1 schedules`},
		{"bindings", []model.Declaration{bound, other, route.Binding{Exchange: "no", Queue: "x"}}, nil,
			`binding of exchange "no" to "x": the limit is 2 bindings`},
	}
	for _, row := range rows {
		got, err := top.Admit(limits, row.ds)
		if row.wrong != "" {
			require.ErrorIs(t, err, engine.ErrTooMany, row.name)
			require.ErrorContains(t, err, row.wrong)
			continue
		}
		require.NoError(t, err, row.name)
		if row.want == nil {
			row.want = row.ds
		}
		require.Equal(t, row.want, got, row.name)
		_, _, err = top.WithLimits(limits).Declare(got)
		require.NoError(t, err, row.name)
	}
	_, err := top.Admit(limits, []model.Declaration{model.Settings{Name: "n"}, hash, model.Settings{Name: "n", Priorities: 2}})
	var differs *engine.PreconditionError
	require.ErrorAs(t, err, &differs)
	require.True(t, differs.Twice)
	require.Equal(t, []engine.FieldDiff{{Field: "Priorities", Have: "1", Want: "2"}}, differs.Fields)
	require.Equal(t, before, top.AppendTo(nil))
}

// A log or a checkpoint of an earlier version may hold more bytes of bindings than can be declared now. All of it stays, and can be
// declared again and removed.
func TestBindingBytes(t *testing.T) {
	testenv.NotQuick(t)
	ds := []model.Declaration{model.Settings{Name: "q"}, route.Exchange{Name: "h", Kind: route.HeadersMatch}}
	large := make([]byte, route.MaxHeaderBytes-100)
	for i := range route.MaxBindingBytes/len(large) + 1 {
		ds = append(ds, route.Binding{Exchange: "h", Queue: "q", Key: fmt.Sprint(i), Headers: map[string]any{"h": large}})
	}
	limits := Limits{}
	empty := New(limits)
	_, err := empty.Admit(limits, ds)
	require.ErrorIs(t, err, engine.ErrTooMany)
	require.ErrorContains(t, err, "67108864 bytes")
	require.ErrorIs(t, empty.AdmitRemoval(ds), engine.ErrTooMany)
	fits, err := empty.Admit(limits, ds[:len(ds)-10])
	require.NoError(t, err)
	require.NoError(t, empty.AdmitRemoval(fits))

	all, _, err := empty.Declare(ds)
	require.NoError(t, err, "what is in a log is declared")
	r := wire.NewReader(all.AppendTo(nil))
	top, err := Read(&r, limits)
	require.NoError(t, err)
	again, err := top.Admit(limits, ds)
	require.NoError(t, err)
	require.Len(t, again, len(ds))
	require.NoError(t, top.AdmitRemoval(ds))
	one := []model.Declaration{route.Binding{Exchange: "h", Queue: "q", Key: "new"}}
	_, err = top.Admit(limits, one)
	require.ErrorIs(t, err, engine.ErrTooMany)
	top, _, err = top.Remove(ds[len(ds)-10:])
	require.NoError(t, err)
	_, err = top.Admit(limits, one)
	require.NoError(t, err)
}

func TestTopologyRoundTrip(t *testing.T) {
	top := declared(t, model.Settings{Name: "q", Priorities: 3}, model.Settings{Name: "gone"}, model.Settings{Name: "a"},
		route.Exchange{Name: "t", Kind: route.Topic, Alternate: "h"},
		route.Exchange{Name: "h", Kind: route.HeadersMatch}, route.Exchange{Name: "c", Kind: route.ConsistentHash},
		route.Binding{Exchange: "t", Queue: "q", Key: "a.#"}, route.Binding{Exchange: "t", Destination: "c", Key: "b.*"},
		route.Binding{Exchange: "h", Queue: "a", Headers: map[string]any{"k": 1, "n": nil}}, route.Binding{Exchange: "c", Queue: "a",
			Weight: 9})
	top, _, err := top.Remove([]model.Declaration{model.Settings{Name: "gone"}})
	require.NoError(t, err)
	b := top.AppendTo(nil)
	r := wire.NewReader(append(slices.Clone(b), "rest"...))
	got, err := Read(&r, Limits{})
	require.NoError(t, err)
	require.Equal(t, "rest", string(r.Rest()))
	require.Equal(t, b, got.AppendTo(nil))
	checkTopology(t, got)
	_, created, err := got.Declare([]model.Declaration{model.Settings{Name: "gone"}})
	require.NoError(t, err)
	require.Equal(t, model.QueueID(5), created[0].ID, "an id was used again")
	for cut := range b {
		r := wire.NewReader(b[:cut])
		_, err := Read(&r, Limits{})
		require.ErrorIs(t, err, wire.ErrMalformed)
	}
}

func TestDecodeTopologyRefuses(t *testing.T) {
	park, _ := New(Limits{}).Queue(model.ParkingQueue)
	q := func(id model.QueueID, name string) model.QueueDef {
		return model.QueueDef{ID: id, Settings: model.Settings{Name: name}.WithDefaults()}
	}
	e, f := route.Exchange{Name: "e"}, route.Exchange{Name: "f", Kind: route.ConsistentHash}
	a, b := route.Binding{Exchange: "e", Queue: "a", Key: "1"}, route.Binding{Exchange: "e", Queue: "a", Key: "2"}
	rows := []struct {
		name      string
		next      model.QueueID
		exchanges []route.Exchange
		queues    []model.QueueDef
		bindings  []route.Binding
		good      bool
	}{
		{"all in order", 9, []route.Exchange{e, f}, []model.QueueDef{q(3, "a"), q(2, "b"), park}, []route.Binding{a, b}, true},
		{"exchanges out of order", 9, []route.Exchange{f, e}, []model.QueueDef{park}, nil, false},
		{"an exchange twice", 9, []route.Exchange{e, e}, []model.QueueDef{park}, nil, false},
		{"the default exchange", 9, []route.Exchange{{}}, []model.QueueDef{park}, nil, false},
		{"no parking queue", 9, nil, []model.QueueDef{q(2, "a")}, nil, false},
		{"the parking queue with another id", 9, nil, []model.QueueDef{{ID: 2, Settings: park.Settings}}, nil, false},
		{"the parking queue with a TTL, but no update", 9, nil,
			[]model.QueueDef{{ID: 1, Settings: model.Settings{Name: model.ParkingQueue, TTL: 1}.WithDefaults()}}, nil, false},
		{"queues out of order", 9, nil, []model.QueueDef{park, q(2, "a")}, nil, false},
		{"a queue twice", 9, nil, []model.QueueDef{q(2, "a"), q(3, "a"), park}, nil, false},
		{"an id twice", 9, nil, []model.QueueDef{q(2, "a"), q(2, "b"), park}, nil, false},
		{"the parking queue's id", 9, nil, []model.QueueDef{q(1, "a"), park}, nil, false},
		{"an id not yet given", 2, nil, []model.QueueDef{q(2, "a"), park}, nil, false},
		{"id none", 9, nil, []model.QueueDef{q(0, "a"), park}, nil, false},
		{"a next id that the parking queue has", 1, nil, []model.QueueDef{park}, nil, false},
		{"a queue without its defaults", 9, nil, []model.QueueDef{{ID: 2, Settings: model.Settings{Name: "a"}}, park}, nil, false},
		{"a reserved name", 9, nil, []model.QueueDef{q(2, "bourse.a"), park}, nil, false},
		{"bindings out of order", 9, []route.Exchange{e}, []model.QueueDef{q(2, "a"), park}, []route.Binding{b, a}, false},
		{"a binding twice", 9, []route.Exchange{e}, []model.QueueDef{q(2, "a"), park}, []route.Binding{a, a}, false},
		{"a binding to nothing", 9, []route.Exchange{e}, []model.QueueDef{park}, []route.Binding{a}, false},
		{"a binding of nothing", 9, nil, []model.QueueDef{q(2, "a"), park}, []route.Binding{a}, false},
		{"a binding without its default", 9, []route.Exchange{f}, []model.QueueDef{q(2, "a"), park},
			[]route.Binding{{Exchange: "f", Queue: "a"}}, false},
		{"a binding of the wrong kind", 9, []route.Exchange{e}, []model.QueueDef{q(2, "a"), park},
			[]route.Binding{{Exchange: "e", Queue: "a", Weight: 1}}, false},
	}
	for _, row := range rows {
		out := wire.AppendUvarint([]byte{topologyVersion}, uint64(row.next))
		out = wire.AppendUvarint(out, uint64(len(row.exchanges)))
		for _, d := range row.exchanges {
			out = d.AppendTo(out)
		}
		out = wire.AppendUvarint(out, uint64(len(row.queues)))
		for _, q := range row.queues {
			out = append(q.Settings.AppendTo(wire.AppendUvarint(out, uint64(q.ID))), 0) // never updated
		}
		out = wire.AppendUvarint(out, uint64(len(row.bindings)))
		for _, d := range row.bindings {
			out = d.AppendTo(out)
		}
		out = wire.AppendUvarint(out, 0) // schedules
		r := wire.NewReader(out)
		top, err := Read(&r, Limits{})
		if row.good {
			require.NoError(t, err, row.name)
			require.Equal(t, out, top.AppendTo(nil))
			continue
		}
		require.ErrorIs(t, err, wire.ErrMalformed, row.name)
		require.Nil(t, top)
	}
}

// FuzzTopology decodes arbitrary bytes: an error or a topology that keeps its invariants.
func FuzzTopology(f *testing.F) {
	f.Add(New(Limits{}).AppendTo(nil))
	f.Add(declared(f, model.Settings{Name: "q"}, route.Exchange{Name: "e", Kind: route.Topic},
		route.Binding{Exchange: "e", Queue: "q", Key: "#"},
		model.Schedule{Name: "s", Cron: "@daily", Message: model.Message{RoutingKey: "q", Body: []byte("body")}}).AppendTo(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		r := wire.NewReader(b)
		top, err := Read(&r, Limits{})
		if errors.Is(err, engine.ErrForeignDir) {
			require.NotEqual(t, byte(topologyVersion), b[0])
			return
		}
		if err != nil {
			require.ErrorIs(t, err, wire.ErrMalformed)
			require.Error(t, r.Err())
			return
		}
		checkTopology(t, top)
		again := wire.NewReader(top.AppendTo(nil))
		same, err := Read(&again, Limits{})
		require.NoError(t, err)
		require.Equal(t, top.AppendTo(nil), same.AppendTo(nil))
	})
}

func BenchmarkDecodeTopology(b *testing.B) {
	ds := []model.Declaration{route.Exchange{Name: "e", Kind: route.Topic}, model.Settings{Name: "q"}}
	for i := range route.MaxBindings {
		ds = append(ds, route.Binding{Exchange: "e", Queue: "q", Key: fmt.Sprintf("orders.c%d.*.paid", i)})
	}
	encoded := declared(b, ds...).AppendTo(nil)
	b.ReportAllocs()
	b.SetBytes(int64(len(encoded)))
	for b.Loop() {
		r := wire.NewReader(encoded)
		if _, err := Read(&r, Limits{}); err != nil {
			b.Fatal(err)
		}
	}
}

func TestTopologyVersionFollowsItsFields(t *testing.T) {
	for want, def := range map[byte]model.Settings{topologyVersion: {Name: "q"}, topologyVersionAMQP: {Name: "q", Note: "n"}} {
		require.Equal(t, want, declared(t, def).AppendTo(nil)[0])
	}
}

// A node follows each declaration, and must not have to look at the older queues for that.
func TestSinceNamesOnlyWhatHasChanged(t *testing.T) {
	with := func(top *Topology, name string) *Topology {
		next, _, err := top.Declare([]model.Declaration{model.Settings{Name: name}})
		require.NoError(t, err)
		return next
	}
	without := func(top *Topology, name string) *Topology {
		next, _, err := top.Remove([]model.Declaration{model.Settings{Name: name}})
		require.NoError(t, err)
		return next
	}
	check := func(later, earlier *Topology, deletes bool, added ...string) {
		t.Helper()
		delta := later.Since(earlier)
		var names []string
		for def := range later.QueuesFrom(delta.FirstNew) {
			names = append(names, def.Name)
		}
		require.Equal(t, added, names)
		require.Equal(t, deletes, delta.Deletes)
	}
	old := with(New(Limits{}), "old")
	check(old, nil, true, model.ParkingQueue, "old")
	check(old, old, false)
	check(with(with(old, "b"), "a"), old, false, "b", "a")
	check(without(old, "old"), old, true)
	check(with(without(old, "old"), "old"), old, true, "old")
	check(without(with(old, "brief"), "brief"), old, true)
}

// Temporary queues of AMQP clients are declared one by one, and share an AtomicSet.
func TestAssignGroupsReadsNoOlderDeclaration(t *testing.T) {
	top := New(Limits{})
	for i := range 100 {
		next, created, err := top.Declare([]model.Declaration{model.Settings{Name: fmt.Sprint("q", i), AtomicSet: "set"}})
		require.NoError(t, err)
		older := slices.Collect(btree.All(next.queueIDs))
		for _, q := range older[:len(older)-2] {
			btree.ReplaceOrInsert(next.queueIDs, numbered{id: q.id}) // reading its def would panic
		}
		next.AssignGroups(created, Grouping{MaxGroups: 3, Replicas: 3})
		top = next
	}
	require.Len(t, top.Plans(), 1)
	require.Len(t, top.Plans()[0].Queues, 100)
}
