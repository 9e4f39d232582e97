// Package messagetest sends every field of a message through every way into a broker and out of it. The samples are filled by reflection,
// so a new field fails each way that forgets it. A way that is meant to lose a field has an Exemption.
//
// The tests of this package have the log, backups, package remote, HTTP and the CLI. Package jobtest calls Travel on every backend,
// including clusters, and the module outbox/dbtest has the outbox.
package messagetest

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// Exemption lists fields that a way does not carry, and says why.
type Exemption struct {
	Fields []string
	Why    string
}

// The exemptions of the Go API. Those of HTTP and the CLI are in json_test.go.
var (
	Stored     = Exemption{[]string{"Mandatory"}, "it only decides whether the publish fails"}
	Durable    = Exemption{[]string{"Transient"}, "a cluster, a transaction, a dead letter and the outbox store every message durably"}
	delivered  = Exemption{[]string{"MoreKeys"}, "a consumer that publishes the message again would not expect further copies"}
	replayed   = Exemption{[]string{"TTL", "Delay", "DeliverAt"}, "they have ended with the message's first stay in its queue"}
	redirected = Exemption{[]string{"Exchange", "RoutingKey", "MoreKeys"}, "Queue.DeadLetter replaces them"}
)

// Exempt reports whether one of the exemptions has the field.
func Exempt(field string, exemptions []Exemption) bool {
	return slices.ContainsFunc(exemptions, func(e Exemption) bool { return slices.Contains(e.Fields, field) })
}

// valueOf returns a valid value for a field. It depends only on the field's name and type, so a new field changes no other.
func valueOf(t *testing.T, field reflect.StructField) reflect.Value {
	byType := map[reflect.Type]any{}
	n := len(field.Name)
	for _, v := range []any{
		true, n, uint8(n), field.Name, []byte(field.Name), []string{field.Name, "other"}, time.Duration(n) * time.Hour,
		time.Date(1990, 1, n, 0, 0, 0, 1, time.UTC), // in the past, also in a bubble
		map[string]any{"text": "a", "number": int64(n)},
		&bourse.Backoff{Pauses: []time.Duration{time.Second, time.Minute}},
	} {
		byType[reflect.TypeOf(v)] = v
	}
	if field.Name == "Delay" {
		return reflect.ValueOf(time.Millisecond) // the tests wait for it
	}
	require.Contains(t, byType, field.Type, "give Message.%s a value here", field.Name)
	return reflect.ValueOf(byType[field.Type])
}

// Samples returns messages to an exchange: one for each field, whose name is its ID, and one with the ID "all". The former find an encoder
// that writes a field only together with others.
func Samples(t *testing.T, exchange string) (samples []bourse.Message) {
	var all bourse.Message
	for field := range reflect.TypeFor[bourse.Message]().Fields() {
		var alone bourse.Message
		reflect.ValueOf(&alone).Elem().FieldByIndex(field.Index).Set(valueOf(t, field))
		reflect.ValueOf(&all).Elem().FieldByIndex(field.Index).Set(valueOf(t, field))
		alone.ID = field.Name
		samples = append(samples, alone)
	}
	all.ID = "all"
	all.Delay = 0         // it would replace DeliverAt
	all.Transient = false // GroupID overrides it
	samples = append(samples, all)
	for i := range samples {
		samples[i].Exchange = exchange
	}
	return samples
}

// Compare fails for each sample that is not in got, and for each field that differs and is not exempt.
func Compare(t *testing.T, way string, samples, got []bourse.Message, exemptions ...Exemption) {
	t.Helper()
	assert.Len(t, got, len(samples), way)
	for _, sample := range samples {
		i := slices.IndexFunc(got, func(m bourse.Message) bool { return m.ID == sample.ID })
		if !assert.GreaterOrEqual(t, i, 0, "%s has lost the sample %s", way, sample.ID) {
			continue
		}
		m := got[i]
		if sample.Delay != 0 && !m.DeliverAt.IsZero() { // a Delay arrives as the time at which it ends
			m.Delay = sample.Delay
			m.DeliverAt = time.Time{}
		}
		for field, want := range reflect.ValueOf(sample).Fields() {
			if !Exempt(field.Name, exemptions) {
				assert.Equal(t, normalized(want), normalized(reflect.ValueOf(m).FieldByIndex(field.Index)),
					"%s changes Message.%s of the sample %s; carry the field, or add an Exemption", way, field.Name, sample.ID)
			}
		}
	}
}

// normalized removes what no way has to keep: the zone of a time, and the difference between empty and nil.
func normalized(v reflect.Value) any {
	if at, ok := v.Interface().(time.Time); ok {
		return at.UTC()
	}
	if (v.Kind() == reflect.Slice || v.Kind() == reflect.Map) && v.Len() == 0 {
		return nil
	}
	return v.Interface()
}
