package model_test

import (
	"bytes"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/test/tagged"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: each field of Settings has a complete row in QueueSettings, and is stored, compared, updated and gated as that row says.

func leaves(prefix string, of reflect.Type) (names []string) {
	for f := range of.Fields() {
		if f.Type.Kind() == reflect.Struct {
			names = append(names, leaves(prefix+f.Name+".", f.Type)...)
		} else {
			names = append(names, prefix+f.Name)
		}
	}
	return names
}

func fieldOf(d *model.Settings, path string) reflect.Value {
	v := reflect.ValueOf(d).Elem()
	for name := range strings.SplitSeq(path, ".") {
		v = v.FieldByName(name)
	}
	return v
}

// only returns settings in which just these fields are set.
func only(paths ...string) (d model.Settings) {
	for _, path := range paths {
		switch v := fieldOf(&d, path); v.Kind() {
		case reflect.Bool:
			v.SetBool(true)
		case reflect.String:
			v.SetString("x")
		case reflect.Slice:
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		default:
			v.Set(reflect.ValueOf(1).Convert(v.Type()))
		}
	}
	return d
}

func differing(d, have model.Settings) (names []string) {
	if differs, ok := errors.AsType[*engine.PreconditionError](d.Compare(have)); ok {
		for _, f := range differs.Fields {
			names = append(names, f.Field)
		}
	}
	return names
}

func TestEveryFieldIsClassified(t *testing.T) {
	const untagged = 57 // The rows whose encoding is frozen.
	names, inJSON := []string{"Name"}, map[string]bool{"": true}
	for i, s := range model.QueueSettings {
		names = append(names, s.Name)
		require.False(t, inJSON[s.JSON], "%s needs a JSON name of its own", s.Name)
		inJSON[s.JSON] = true
		for _, value := range []any{s.Default, s.JobQueue, s.Off} {
			if value != nil {
				require.IsType(t, fieldOf(new(model.Settings), s.Name).Interface(), value, s.Name)
			}
		}
		if i < untagged {
			require.True(t, s.Tag == 0 && s.JobQueue == nil && s.Off == nil, "%s: a new row goes last", s.Name)
			continue
		}
		require.EqualValues(t, i-untagged+1, s.Tag, "%s needs the next Tag", s.Name)
		require.NotEmpty(t, s.AMQP+s.NoAMQP, "%s needs AMQP or NoAMQP", s.Name)
		require.True(t, fieldOf(new(model.Settings{}.WithDefaults()), s.Name).IsZero(), "a default of %s would change old queues", s.Name)
		hasOff := slices.ContainsFunc(model.QueueSettings, func(o model.Setting) bool { return o.Outer() == s.Outer() && o.Off != nil })
		require.True(t, hasOff || s.JobQueue == nil, "%s needs Off", s.Name)
	}
	require.ElementsMatch(t, leaves("", reflect.TypeFor[model.Settings]()), names, "each field needs a row in QueueSettings")
	require.Nil(t, model.SettingNamed("Name"))
}

func TestEveryRowWorksOnItsField(t *testing.T) {
	var fixed []string
	for _, s := range model.QueueSettings {
		d := only(s.Name)
		r := wire.NewReader(d.AppendTo(nil))
		require.Equal(t, d, model.DecodeSettings(&r), s.Name)
		require.NoError(t, r.Done(), s.Name)
		require.Equal(t, s.Fixed, !model.Settings{}.WithMutableOf(&d).Equal(d), s.Name)
		if s.Fixed && s.Tag == 0 {
			fixed = append(fixed, s.Name)
		}
		if s.Name == "Note" {
			require.Empty(t, differing(d, model.Settings{}))
		} else {
			require.Equal(t, []string{s.Name}, differing(d, model.Settings{}))
		}
		among := func(names string) bool { return slices.Contains(strings.Fields(names), s.Name) }
		require.Equal(t, among("Concurrency GroupRate.Deliveries GroupRate.Per GroupRate.Burst BackoffFreesGroup Dedup.UntilStarted "+
			"Status.List"), d.NeedsWorkflows(), s.Name)
		require.Equal(t, among("DeleteOnCancel AllowGet DeadLetter.EmptyKey DeadLetter.DefaultExchange Note"), d.HasAMQP(), s.Name)
		require.Equal(t, among("StrictLimits ZeroMessages ZeroBytes DeadLetterRefused QuorumPriorities"), d.HasRabbitMQFlags(), s.Name)
	}
	require.ElementsMatch(t, strings.Fields("Transient AutoDelete Exclusive AtomicSet Shards SingleActiveConsumer DeleteOnCancel "+
		"AllowGet Note"), fixed, "old logs must replay as they did")
}

func TestTaggedEncoding(t *testing.T) {
	names := []string{"BumpOnRedelivery", "Concurrency", "MaxBytes", "TTL", "AtomicSet"}
	for _, name := range names {
		tagged.Setting(t, name, nil, nil)
	}
	tag := byte(model.SettingNamed(names[0]).Tag)
	section := []byte{tag, 1, tag + 1, 2, tag + 2, 2, tag + 3, 2, tag + 4, 1, 'x', 0}
	require.True(t, bytes.HasSuffix(only(names...).AppendTo(nil), section))

	// These settings have a place in the frozen layout too, so the section follows a head in which they are zero.
	head := model.Settings{}.AppendTo(nil)
	head = append(head[:len(head)-1], 1<<7, 1<<6)
	r := wire.NewReader(slices.Concat(head, section))
	require.Equal(t, only(names...), model.DecodeSettings(&r))

	for name, bad := range map[string][]byte{
		"empty": {0}, "zero": {tag, 1, tag + 2, 0, 0}, "twice": {tag, 1, tag, 1, 0}, "descending": {tag + 2, 2, tag, 1, 0},
		"cut": {tag, 1}, "newer": {tag, 1, tag + 5, 2, 0},
	} {
		r := wire.NewReader(slices.Concat(head, bad))
		model.DecodeSettings(&r)
		require.Error(t, r.Err(), name)
		require.Equal(t, name == "newer", r.Newer(), name)
	}
	r = wire.NewReader(append(head, tag, 1, tag+2, 2, 0))
	model.DecodeSettings(&r)
	require.NoError(t, r.Done())
}

func TestATaggedStructIsOneSetting(t *testing.T) {
	tagged.Setting(t, "Inbox.Window", time.Hour, time.Nanosecond)
	tagged.Setting(t, "Inbox.MaxIDs", 64, nil)
	with := func(window time.Duration, ids int) model.Settings {
		return model.Settings{Inbox: model.InboxMemory{Window: window, MaxIDs: ids}}.WithDefaults()
	}
	none, job, larger, off := with(0, 0), with(time.Hour, 64), with(time.Hour, 99), with(time.Nanosecond, 64)
	require.Equal(t, job.Inbox, none.ForJobs().Inbox)
	require.Equal(t, larger, job.Inherit(larger))
	require.Equal(t, larger, none.Inherit(larger))
	require.Equal(t, larger, larger.Inherit(none))
	require.Empty(t, differing(off, none))
	require.Equal(t, []string{"Inbox.Window"}, differing(off, job))

	ds := []model.Declaration{none, job, job, larger, off, route.Exchange{}}
	require.Empty(t, model.OmitOptional(ds, tagged.All().Lacks))
	require.Equal(t, []string{"Inbox.Window", "Inbox.MaxIDs"}, model.OmitOptional(ds, model.Known{}.Lacks))
	require.Equal(t, []model.Declaration{none, none, none, larger, none, route.Exchange{}}, ds)
}

func TestCompleteRestoresWhatViewHides(t *testing.T) {
	old := tagged.All()
	for _, name := range []string{"StrictLimits", "ZeroMessages", "QuorumPriorities", "GroupMaxMessages", "Concurrency"} {
		tagged.Setting(t, name, nil, nil)
	}
	have := model.Settings{
		StrictLimits: true, ZeroMessages: true, Overflow: model.DropHead, QuorumPriorities: true, GroupMaxMessages: 3, Concurrency: 4,
	}.WithDefaults()
	require.False(t, old.All())
	require.True(t, tagged.All().All())
	seen := old.View(have)
	require.Equal(t, model.Settings{Priorities: 2}.WithDefaults(), seen)
	require.Equal(t, have, old.Complete(seen, have))

	seen.MaxMessages = 9
	seen.Priorities = 5
	want := model.Settings{StrictLimits: true, MaxMessages: 9, Priorities: 5, GroupMaxMessages: 3, Concurrency: 4}
	require.Equal(t, want.WithDefaults(), old.Complete(seen, have), "only the settings that are ruled out are dropped")
}

func TestKeepImpliedStaysValid(t *testing.T) {
	have := model.Settings{Note: "n", StrictLimits: true, QuorumPriorities: true}.WithDefaults()
	require.Equal(t, model.Settings{StrictLimits: true, QuorumPriorities: true, Priorities: 2}, model.Settings{}.KeepImplied(have))
	other := model.Settings{MaxMessages: 1, Overflow: model.Block, Priorities: 3}
	require.Equal(t, other, other.KeepImplied(have))
}
