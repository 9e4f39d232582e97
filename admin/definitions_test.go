package admin_test

// Goal: the public functions and the API import alike. An import keeps what AMQP clients compare only on request, and either kind of import
// succeeds over the result of the other. An export changes nothing when it is imported again. Method: one file with all such settings, and
// GET and POST /definitions on one broker and on two. Package cli declares the same over AMQP, and package definitions tests the conversion
// in detail.

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/admin/internal/definitions"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/internal/test/inspect"
)

var forAMQP = admin.DefinitionsOptions{AMQP: true}

const flagsFile = `{"rabbit_version":"4.2.5","exchanges":[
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

// flagsEarlier is what old directories hold for flagsFile, and flagsLeftOut lists what it lacks.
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

// Programs declare this result at every start, over what an old directory holds.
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
		require.Equal(t, admintest.AsImported(flagsEarlier...), importInto(t, b, flagsFile).Declarations)
	}
	f.ok("POST /definitions " + flagsFile)
	require.Equal(t, inspect.Declarations(t, b), inspect.Declarations(t, f.b))
}

func TestDefinitionsFlags(t *testing.T) {
	read, err := forAMQP.Read(strings.NewReader(flagsFile))
	require.NoError(t, err)
	b, f := declaredBroker(t), newFixture(t)
	first, again := importForAMQP(t, b, flagsFile), importForAMQP(t, b, flagsFile)
	want := admintest.AsImported(
		bourse.Exchange{Name: "flags", Kind: bourse.Fanout, Transient: true, AutoDelete: true, Internal: true},
		bourse.Exchange{Name: "later", Kind: bourse.Topic, Note: admintest.DelayedNote},
		bourse.Exchange{Name: "ruled", Alternate: "flags", Note: `{"policy":["alternate-exchange"]}`},
		bourse.Queue{Name: "auto", DeleteOnCancel: true},
		bourse.Queue{Name: "both", DeadLetter: bourse.DeadLetter{DefaultExchange: true, EmptyKey: true}},
		bourse.Queue{Name: "classic", SingleActiveConsumer: true, AllowGet: true},
		bourse.Queue{Name: "key", DeadLetter: bourse.DeadLetter{Exchange: "flags", EmptyKey: true}},
		bourse.Queue{Name: "quorum", SingleActiveConsumer: true},
		bourse.Queue{Name: "ruled", MaxMessages: 1, Overflow: bourse.DropHead, Note: `{"policy":["x-max-length","x-overflow"]}`},
	)
	require.Equal(t, want, read.Declarations)
	require.Equal(t, []string{"exchange flags durable", "exchange later type", "queues priorities", "policy p pattern",
		"policy q pattern"}, notesOf(t, read))

	// An import gives what it creates the listener's defaults too.
	want[1] = bourse.Exchange{Name: "later", Kind: bourse.Topic, Note: admintest.DelayedNote, Delayed: true}
	// The digests cover the arguments of a queue, but neither its type nor its policies.
	digests := []string{"33niihzj4ux45", "3fpvu86lsmi3y", "1g8ep9xj608p1", "33t59rodps991", "1g8ep9xj608p1", "33niihzj4ux45"}
	for i, d := range want[3:] {
		q := d.(bourse.Queue)
		q.MaxRetries = bourse.NoLimit
		q.Priorities = 1
		q.Note = `{"imported":true,"importedType":"classic","importedDigest":"` + digests[i] + `"}`
		switch q.Name {
		case "quorum":
			q.Note = strings.Replace(q.Note, "classic", "quorum", 1)
			q.MaxRetries = bourse.DefaultRetries
			q.Priorities = 2
			q.QuorumPriorities = true
		case "ruled":
			q.StrictLimits = true
			q.Note = `{"policy":["x-max-length","x-overflow"],` + q.Note[1:]
		}
		want[3+i] = q
	}
	require.Equal(t, want, first.Declarations)
	for _, d := range []admin.Definitions{first, again, importInto(t, b, flagsFile)} {
		require.NoError(t, b.CheckContext(t.Context(), d.Declarations...))
		require.Equal(t, []string{"exchange flags durable", "policy p pattern", "policy q pattern"}, notesOf(t, d))
	}
	f.ok("POST /definitions?amqp=true " + flagsFile)
	require.Equal(t, inspect.Declarations(t, b), inspect.Declarations(t, f.b))
	for _, flag := range []string{`,"internal":true`, `,"auto_delete":true}`} {
		edited := strings.Replace(flagsFile, flag, strings.Replace(flag, "true", "false", 1), 1)
		_, err := forAMQP.Import(t.Context(), b, strings.NewReader(edited))
		require.ErrorIs(t, err, bourse.ErrPrecondition, flag)
	}
}

func TestDefinitionsFlagsKeepEarlierImports(t *testing.T) {
	f := newFixture(t, flagsEarlier...)
	before := inspect.Declarations(t, f.b)
	aboutTimeout := func(note string) bool { return strings.HasSuffix(note, " consumer-timeout") }
	require.Equal(t, flagsLeftOut, slices.DeleteFunc(notesOf(t, importForAMQP(t, f.b, flagsFile)), aboutTimeout))
	f.ok("POST /definitions?dry_run=true&amqp=true " + flagsFile)
	importForAMQP(t, f.b, `{"metadata":{"default_queue_type":"stream"},`+flagsFile[1:])
	require.Equal(t, before, inspect.Declarations(t, f.b))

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

func TestDefinitionsTransientInACluster(t *testing.T) {
	f, _ := newPlacedFixture(t)
	d := importForAMQP(t, f.b, `{"exchanges":[{"name":"e","type":"direct","durable":false}],"queues":[{"name":"q","durable":false}]}`)
	require.Equal(t, admintest.AsImported(bourse.Exchange{Name: "e", Transient: true},
		bourse.Queue{Name: "q", Priorities: 1, MaxRetries: bourse.NoLimit,
			Note: `{"durable":false,"imported":true,"importedType":"classic","importedDigest":"33niihzj4ux45"}`}), d.Declarations)
	require.Equal(t, []string{"queue q durable"}, notesOf(t, d))
}

func TestDefinitionsRoundTripOnOneBroker(t *testing.T) {
	f := newFixture(t, append(admintest.AwkwardDeclarations(),
		bourse.Exchange{Name: "amq.topic", Kind: bourse.Topic, Alternate: "fan"}, bourse.Binding{Exchange: "amq.topic", Queue: "plain"},
		bourse.Queue{Name: "dangling", DeadLetter: bourse.DeadLetter{Exchange: "amq.fanout"}},
		bourse.Exchange{Name: "loose", Alternate: "amq.headers"})...)
	before := inspect.Declarations(t, f.b)
	for _, query := range []string{"", "?vhost=shop"} {
		response := f.serve("GET /definitions" + query).Body.String()
		var parts struct{ Definitions json.RawMessage }
		require.NoError(t, json.Unmarshal([]byte(response), &parts))
		for _, body := range []string{response, string(parts.Definitions)} {
			f.ok("POST /definitions?dry_run=true " + body)
			f.ok("POST /definitions " + body)
			require.Equal(t, before, inspect.Declarations(t, f.b))
		}
	}
	empty := newFixture(t)
	empty.ok("POST /definitions "+empty.serve("GET /definitions").Body.String()).has(t, `{"queues":0,"omissions":[]}`)
}

func TestDefinitionsRoundTripToAnotherBroker(t *testing.T) {
	from, to := newFixture(t, admintest.AwkwardDeclarations()...), newFixture(t)
	response := from.serve("GET /definitions").Body.String()
	var report struct{ Omissions []admin.Omission }
	require.NoError(t, json.Unmarshal(to.serve("POST /definitions "+response).Body.Bytes(), &report))
	require.Equal(t, from.ok("GET /definitions").at("definitions"), to.ok("GET /definitions").at("definitions"))
	require.Equal(t, slices.DeleteFunc(inspect.Declarations(t, from.b), func(d bourse.Declaration) bool {
		switch d := d.(type) {
		case bourse.Exchange:
			return d.Name == "amq.x"
		case bourse.Queue:
			return d.Name == "mine" || d.Name == "amq.q"
		case bourse.Binding:
			return d.Queue == "mine" || d.Queue == "other" || d.Queue == "passing"
		}
		return true
	}), inspect.Declarations(t, to.b))
	require.Subset(t, omitted(t, report.Omissions), []string{
		"export amq.x exchange", "export mine queue", "export amq.q queue", "export fan -> mine binding", "export match -> other binding",
		"export match -> passing binding", "export hash -> other binding", "export nightly schedule",
	}, "all that did not arrive")
	require.NotContains(t, omitted(t, report.Omissions), "queues priorities")
}

func TestDefinitionsEditedExport(t *testing.T) {
	var export bytes.Buffer
	_, err := admin.WriteDefinitions(&export, "", bourse.Queue{Name: "q", MaxMessages: 5, Rate: bourse.Rate{Deliveries: 1}},
		bourse.Exchange{Name: "h", Kind: bourse.ConsistentHash}, bourse.Binding{Exchange: "h", Queue: "q", Key: "k", Weight: 2})
	require.NoError(t, err)
	edited := strings.NewReplacer(`"x-max-length": 5`, `"x-max-length": 9`, `"routing_key": "2"`, `"routing_key": "3"`).
		Replace(export.String())
	d := importInto(t, declaredBroker(t), edited)
	require.Equal(t, []bourse.Declaration{
		bourse.Queue{Name: "q", MaxMessages: 9, MaxRetries: bourse.DefaultRetries}, bourse.Binding{Exchange: "h", Queue: "q", Weight: 3},
	}, d.Declarations[1:])
	require.Equal(t, []string{"queue q bourse", "binding h -> q bourse"}, notesOf(t, d))

	b := declaredBroker(t)
	importInto(t, b, strings.Replace(edited, `"max_length": 5`, `"max_length": 9`, 1))
	require.NoError(t, b.CheckContext(t.Context(), bourse.Queue{Name: "q", MaxMessages: 9, Rate: bourse.Rate{Deliveries: 1}}))

	invalid := strings.Replace(export.String(), `"deliveries": 1`, `"deliveries": -1`, 1)
	newFixture(t).fails("invalid", "rate.deliveries", "POST /definitions?dry_run=true "+invalid)
}

func declaredBroker(t *testing.T, ds ...bourse.Declaration) *bourse.Broker {
	b, err := bourse.NewBroker(t.Context(), bourse.Options{InMemory: true})
	require.NoError(t, err)
	t.Cleanup(func() { b.Close() })
	require.NoError(t, b.Declare(t.Context(), ds...))
	return b
}

// omitted returns "kind name setting" for each omission.
func omitted(t *testing.T, all []admin.Omission) (lines []string) {
	for _, o := range all {
		require.NotEmpty(t, o.Reason)
		lines = append(lines, strings.Join(strings.Fields(o.Kind+" "+o.Name+" "+o.Setting), " "))
	}
	return lines
}

func importInto(t *testing.T, b *bourse.Broker, file string) admin.Definitions {
	t.Helper()
	d, err := admin.ImportDefinitions(t.Context(), b, strings.NewReader(file), "")
	require.NoError(t, err)
	return d
}

// notesOf is omitted without the note that every classic queue gets.
func notesOf(t *testing.T, d admin.Definitions) []string {
	return slices.DeleteFunc(omitted(t, d.Omissions), func(s string) bool { return s == "queues delivery-limit" })
}

func TestDocumentedLimitsAreEnforcedOnes(t *testing.T) {
	require.Equal(t, []int{definitions.MaxBytes, definitions.MaxEntries, definitions.MaxPolicies},
		[]int{admin.MaxDefinitionsBytes, admin.MaxDefinitionsEntries, admin.MaxPolicies})
}
