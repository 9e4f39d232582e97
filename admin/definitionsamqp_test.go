package admin_test

// Goal: an import keeps what AMQP clients compare only on request, and either kind of import succeeds over the result of the other.
// Method: one file with all such settings, and what each import makes of it. Package cli declares the same over AMQP.

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/test/resizetest"
)

const delayedNote = `{"type":"x-delayed-message"}`

var forAMQP = admin.DefinitionsOptions{AMQP: true}

const flagsFile = `{"exchanges":[
	{"name":"flags","type":"fanout","durable":false,"auto_delete":true,"internal":true},
	{"name":"later","type":"x-delayed-message","arguments":{"x-delayed-type":"topic"}},
	{"name":"ruled","type":"direct"}],
"policies":[{"name":"p","pattern":"^ruled$","definition":{"alternate-exchange":"flags"},"apply-to":"exchanges"},
	{"name":"q","pattern":"^ruled$","definition":{"max-length":1},"apply-to":"queues"}],
"queues":[
	{"name":"auto","auto_delete":true},
	{"name":"both","arguments":{"x-dead-letter-exchange":"","x-dead-letter-routing-key":""}},
	{"name":"classic","arguments":{"x-single-active-consumer":true}},
	{"name":"key","arguments":{"x-dead-letter-exchange":"flags","x-dead-letter-routing-key":""}},
	{"name":"quorum","arguments":{"x-single-active-consumer":true,"x-queue-type":"quorum"}},
	{"name":"ruled"}]}`

// flagsEarlier is what earlier releases made of flagsFile, and flagsLeftOut lists what it lacks.
var (
	flagsEarlier = []bourse.Declaration{
		bourse.Exchange{Name: "flags", Kind: bourse.Fanout}, bourse.Exchange{Name: "later", Kind: bourse.Topic},
		bourse.Exchange{Name: "ruled", Alternate: "flags"},
		bourse.Queue{Name: "auto"}, bourse.Queue{Name: "both"}, bourse.Queue{Name: "classic", SingleActiveConsumer: true},
		bourse.Queue{Name: "key", DeadLetter: bourse.DeadLetter{Exchange: "flags"}},
		bourse.Queue{Name: "quorum", SingleActiveConsumer: true}, bourse.Queue{Name: "ruled", MaxMessages: 1, Overflow: bourse.DropHead},
	}
	flagsLeftOut = []string{
		"exchange flags durable", "exchange flags auto_delete", "exchange flags internal", "exchange later type", "queue auto auto_delete",
		"queue both dead-letter-exchange", "queue classic x-single-active-consumer", "queue key dead-letter-routing-key",
		"queues priorities", "policy p pattern", "policy q pattern",
	}
)

func importForAMQP(t *testing.T, b *bourse.Broker, file string) admin.Definitions {
	t.Helper()
	d, err := forAMQP.Import(t.Context(), b, strings.NewReader(file))
	require.NoError(t, err)
	return d
}

// Programs declare this result at every start, over what an earlier release has stored.
func TestDefinitionsDefaultIsThatOfEarlierReleases(t *testing.T) {
	read, err := admin.ReadDefinitions(strings.NewReader(flagsFile), "")
	require.NoError(t, err)
	require.Equal(t, flagsEarlier, read.Declarations)
	require.Equal(t, flagsLeftOut, notesOf(t, read))
	for _, o := range read.Omissions {
		require.Equal(t, o.Kind == "queue" || o.Kind == "exchange", strings.Contains(o.Reason, "the option amqp"), o)
	}
	b, f := declaredBroker(t), newFixture(t)
	require.Equal(t, flagsEarlier, importInto(t, declaredBroker(t, flagsEarlier...), flagsFile).Declarations)
	require.Equal(t, read.Omissions, importInto(t, b, flagsFile).Omissions)
	for range 2 {
		require.Equal(t, asImported(flagsEarlier...), importInto(t, b, flagsFile).Declarations)
	}
	f.ok("POST /definitions " + flagsFile)
	require.Equal(t, b.Declarations(), f.b.Declarations())
}

func TestDefinitionsFlags(t *testing.T) {
	read, err := forAMQP.Read(strings.NewReader(flagsFile))
	require.NoError(t, err)
	b, f := declaredBroker(t), newFixture(t)
	first, again := importForAMQP(t, b, flagsFile), importForAMQP(t, b, flagsFile)
	for _, d := range []admin.Definitions{read, first, again, importInto(t, b, flagsFile)} {
		require.Equal(t, asImported(
			bourse.Exchange{Name: "flags", Kind: bourse.Fanout, Transient: true, AutoDelete: true, Internal: true},
			bourse.Exchange{Name: "later", Kind: bourse.Topic, Note: delayedNote},
			bourse.Exchange{Name: "ruled", Alternate: "flags", Note: `{"policy":["alternate-exchange"]}`},
			bourse.Queue{Name: "auto", DeleteOnCancel: true},
			bourse.Queue{Name: "both", DeadLetter: bourse.DeadLetter{DefaultExchange: true, EmptyKey: true}},
			bourse.Queue{Name: "classic", SingleActiveConsumer: true, AllowGet: true},
			bourse.Queue{Name: "key", DeadLetter: bourse.DeadLetter{Exchange: "flags", EmptyKey: true}},
			bourse.Queue{Name: "quorum", SingleActiveConsumer: true},
			bourse.Queue{Name: "ruled", MaxMessages: 1, Overflow: bourse.DropHead, Note: `{"policy":["x-max-length","x-overflow"]}`},
		), d.Declarations)
		require.Equal(t, []string{"exchange flags durable", "exchange later type", "queues priorities", "policy p pattern",
			"policy q pattern"}, notesOf(t, d))
	}
	f.ok("POST /definitions?amqp=true " + flagsFile)
	require.Equal(t, b.Declarations(), f.b.Declarations())
	for _, flag := range []string{`,"internal":true`, `,"auto_delete":true}`} {
		edited := strings.Replace(flagsFile, flag, strings.Replace(flag, "true", "false", 1), 1)
		_, err := forAMQP.Import(t.Context(), b, strings.NewReader(edited))
		require.ErrorIs(t, err, bourse.ErrPrecondition, flag)
	}
}

func TestDefinitionsFlagsKeepEarlierImports(t *testing.T) {
	f := newFixture(t, flagsEarlier...)
	before := f.b.Declarations()
	aboutTimeout := func(note string) bool { return strings.HasSuffix(note, " consumer-timeout") }
	require.Equal(t, flagsLeftOut, slices.DeleteFunc(notesOf(t, importForAMQP(t, f.b, flagsFile)), aboutTimeout))
	f.ok("POST /definitions?dry_run=true&amqp=true " + flagsFile)
	importForAMQP(t, f.b, `{"metadata":{"default_queue_type":"stream"},`+flagsFile[1:])
	require.Equal(t, before, f.b.Declarations())

	f.ok(`PATCH /queues/key {"dead_letter_empty_key":true}`) // the remedy that the note names
	require.NotContains(t, notesOf(t, importForAMQP(t, f.b, flagsFile)), "queue key dead-letter-routing-key")

	for _, other := range []bourse.Declaration{
		bourse.Exchange{Name: "flags", Kind: bourse.Fanout, Internal: true}, bourse.Queue{Name: "auto", Note: `{"type":"classic"}`},
	} {
		_, err := forAMQP.Import(t.Context(), declaredBroker(t, other), strings.NewReader(flagsFile))
		require.ErrorIs(t, err, bourse.ErrPrecondition, "no import has declared %+v", other)
		importInto(t, declaredBroker(t, other), flagsFile)
	}
}

func TestDefinitionsExportOfAnEarlierRelease(t *testing.T) {
	d := importInto(t, declaredBroker(t), `{"product_name":"bourse","queues":[{"name":"q","durable":true,"auto_delete":false,
		"arguments":{"x-queue-type":"classic","x-max-priority":1,"x-single-active-consumer":true}}]}`)
	require.Equal(t, []bourse.Declaration{bourse.Queue{Name: "q", Priorities: 2, SingleActiveConsumer: true}}, d.Declarations)
}

// upgrading is a cluster whose node 2 lacks the feature amqp.
type upgrading struct{ *placer }

func (upgrading) Agree() []engine.Feature {
	return engine.Features()[:slices.Index(engine.Features(), engine.FeatureAMQP)]
}

func (u upgrading) Lacking(f engine.Feature) []uint64 {
	if slices.Contains(u.Agree(), f) {
		return nil
	}
	return []uint64{2}
}

func TestDefinitionsFlagsDuringAnUpgrade(t *testing.T) {
	f := newFixtureWith(t, bourse.Options{Engine: upgrading{&placer{Resizer: resizetest.New(t)}}})
	_, err := forAMQP.Import(f.ctx, f.b, strings.NewReader(flagsFile))
	require.ErrorIs(t, err, bourse.ErrOldMember)
	require.Equal(t, asImported(flagsEarlier...), importInto(t, f.b, flagsFile).Declarations)
	require.Equal(t, asImported(bourse.Queue{Name: "q"}),
		importInto(t, f.b, `{"queues":[{"name":"q","durable":false}]}`).Declarations)
}

func TestDefinitionsTransientInACluster(t *testing.T) {
	f, _ := newPlacedFixture(t)
	d := importForAMQP(t, f.b, `{"exchanges":[{"name":"e","type":"direct","durable":false}],"queues":[{"name":"q","durable":false}]}`)
	require.Equal(t, asImported(bourse.Exchange{Name: "e", Transient: true}, bourse.Queue{Name: "q", Note: `{"durable":false}`}),
		d.Declarations)
	require.Equal(t, []string{"queue q durable"}, notesOf(t, d))
}

// RabbitMQ compares the arguments of a client with those of the file, so the file must not add defaults.
func TestDefinitionsExportHasTheArgumentsOfClients(t *testing.T) {
	const classic, quorum = `{"type":"classic","durable":true}`, `{"type":"quorum","durable":true}`
	for want, q := range map[string]bourse.Queue{
		`{"x-queue-type":"quorum"}`:                       {Note: quorum, MaxRetries: bourse.DefaultRetries},
		`{"x-queue-type":"quorum","x-delivery-limit":-1}`: {Note: quorum, MaxRetries: bourse.NoLimit},
		`{"x-queue-type":"classic","x-max-length":1}`: {
			Note: classic, MaxRetries: bourse.NoLimit, MaxMessages: 1, Overflow: bourse.DropHead,
		},
	} {
		q.Name = "q"
		q.AckDeadline = bourse.MaxAckDeadline
		q.DeadLetter.Discard = true
		var export bytes.Buffer
		omissions, err := admin.WriteDefinitions(&export, "", q)
		require.NoError(t, err)
		require.Empty(t, omissions)
		var file struct {
			Queues []struct{ Arguments json.RawMessage }
		}
		require.NoError(t, json.Unmarshal(export.Bytes(), &file))
		require.JSONEq(t, want, string(file.Queues[0].Arguments))
	}
}
