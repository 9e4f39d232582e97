package machine

import (
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
)

// Goal: a change of a queue is a command like others. Method: each field of Queue is tried; snapshots with changes in them.

// fixedFields are the fields of Queue that Update does not change.
var fixedFields = []string{
	"Name", "Transient", "AutoDelete", "Exclusive", "AtomicSet", "Shards", "SingleActiveConsumer", "DeleteOnCancel", "AllowGet", "Note",
}

func TestEveryFieldIsMutableOrFixed(t *testing.T) {
	for _, f := range reflect.VisibleFields(reflect.TypeFor[Settings]()) {
		var to, q Settings
		set(t, reflect.ValueOf(&to).Elem().FieldByIndex(f.Index))
		for _, change := range mutable {
			change(&q, &to)
		}
		if reflect.DeepEqual(q, to) == slices.Contains(fixedFields, f.Name) {
			t.Errorf("Queue.%s must be either in mutable or in fixedFields", f.Name)
		}
	}
}

// set gives v, or the parts of it, a value other than zero.
func set(t *testing.T, v reflect.Value) {
	switch v.Kind() {
	case reflect.Int, reflect.Int64, reflect.Int32:
		v.SetInt(7)
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(1)
	case reflect.Float64:
		v.SetFloat(0.5)
	case reflect.Bool:
		v.SetBool(true)
	case reflect.String:
		v.SetString("x")
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
	case reflect.Struct:
		for i := range v.NumField() {
			set(t, v.Field(i))
		}
	default:
		t.Fatalf("no value of kind %v", v.Kind())
	}
}

// A change goes through the snapshot of a topology and of a shard, and what could not have been written does not decode.
func TestUpdateInSnapshots(t *testing.T) {
	q := Settings{Name: "q"}
	for _, role := range []Role{RoleAll, RoleQueue} {
		top := declared(t, q)
		def, _ := top.Queue("q")
		if role == RoleQueue {
			top = topologyOf(def)
		}
		m := NewMachine(role, top)
		q.Priorities = 4
		cmd := AppendUpdate(nil, 1, 0, q)
		if role == RoleQueue {
			cmd = AppendQueueUpdate(nil, 1, QueueDef{def.ID, q}, 9)
		}
		res, _ := m.Apply(1, cmd, nil)
		require.EqualValues(t, AnswerOK, res.Answer.Code)
		m.Check()
		b := m.AppendTo(nil)
		again, err := DecodeMachine(b, func(engine.Ref) {})
		require.NoError(t, err)
		again.Check()
		require.Equal(t, b, again.AppendTo(nil))
		require.Equal(t, 4, again.Queues[def.ID].Def.Priorities)
		require.Equal(t, m.Order[0].Revision, again.Order[0].Revision)
		require.Equal(t, m.Topology.Revision(def.ID), again.Topology.Revision(def.ID))
		require.True(t, m.updatedHere(m.Queues[def.ID]))
		require.True(t, again.updatedHere(again.Queues[def.ID]))
	}
	top := declared(t, Settings{Name: "q"}, Settings{Name: "r"})
	for range 3 {
		q.Priorities++
		next, def, err := top.update(q)
		require.NoError(t, err)
		require.NotSame(t, top, next)
		top = next
		require.Equal(t, q.Priorities, def.Priorities)
	}
	same, _, err := top.update(q)
	require.NoError(t, err)
	require.Same(t, top, same)
	require.EqualValues(t, 3, top.Revision(2))
	checkTopology(t, top)
	top, _, err = top.remove([]Declaration{q})
	require.NoError(t, err)
	require.Zero(t, btree.Len(top.updated))
	_, _, err = top.update(q)
	require.ErrorIs(t, err, engine.ErrNotFound)
	_, _, err = top.update(Settings{Name: "r", MaxRetries: math.MinInt32})
	require.ErrorIs(t, err, engine.ErrInvalid)
}
