package messagetest

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// inAPI has the JSON of each field of the samples. Programs depend on these keys, so a row never changes.
var inAPI = map[string]string{
	"Exchange":   `{"exchange": "q"}`,
	"RoutingKey": `{"routing_key": "RoutingKey"}`,
	"Mandatory":  `{"mandatory": true}`,
	"ID":         `{"message_id": "$ID"}`,
	"Priority":   `{"priority": 8}`,
	"Transient":  `{"delivery_mode": "transient"}`,
	"GroupID":    `{"group_id": "GroupID"}`,
	"TTL":        `{"expiration_ms": 10800000}`,
	"Timeout":    `{"timeout_ms": 25200000}`,
	"MaxRetries": `{"max_retries": 10}`,
	"Retry":      `{"retry": {"pauses_ms": [1000, 60000]}}`,
	"Delay":      `{"delay_ms": 1}`,
	"DeliverAt":  `{"deliver_at": "1990-01-09T00:00:00.000000001Z"}`,
	"Headers":    `{"headers": {"text": "a", "number": 7}}`,
	"Timestamp":  `{"timestamp": "1990-01-09T00:00:00.000000001Z"}`,
	"Body":       `{"body": "Body"}`,
	"Properties": `{"properties_base64": "UHJvcGVydGllcw=="}`,
	"MoreKeys":   `{"more_keys": ["MoreKeys", "other"]}`,
}

// flags has the options of bourse publish for the fields of the samples.
var flags = map[string][]string{
	"Exchange": nil, "RoutingKey": nil, "ID": nil, "Body": nil, // every call has them

	"Priority":   {"-priority", "8"},
	"GroupID":    {"-group", "GroupID"},
	"TTL":        {"-ttl", "3h"},
	"MaxRetries": {"-retries", "10"},
	"Retry":      {"-backoff", "1s,1m"},
	"Delay":      {"-delay", "1ms"},
	"Headers":    {"-header", "text=a", "-header", "number:=7"},
}

var (
	asReadyAt   = Exemption{[]string{"Delay", "DeliverAt"}, "the time is shown while the message waits for it, as ready_at or due"}
	inRecord    = Exemption{[]string{"Transient"}, "a record is about a job, and not about how its queue stores it"}
	withoutFlag = Exemption{
		[]string{"Transient", "Timeout", "DeliverAt", "Timestamp", "Properties", "MoreKeys"},
		"bourse publish has the options that an operator types; POST /publish takes all fields",
	}
)

type object = map[string]any

func parse(t *testing.T, text string) (o object) {
	require.NoError(t, json.Unmarshal([]byte(text), &o), text)
	return o
}

// jsonOf returns the members for the fields that are set in m and not exempt.
func jsonOf(t *testing.T, m bourse.Message, forms map[string]string, exemptions ...Exemption) object {
	all := object{}
	for field, v := range reflect.ValueOf(m).Fields() {
		if !v.IsZero() && !Exempt(field.Name, exemptions) {
			require.Contains(t, forms, field.Name, "add the JSON of the field to inAPI")
			maps.Copy(all, parse(t, strings.ReplaceAll(forms[field.Name], "$ID", m.ID)))
		}
	}
	return all
}

// compareJSON fails unless each sample is in got, with all its members.
func (w *world) compareJSON(got []object, forms map[string]string, exemptions ...Exemption) {
	w.Helper()
	for _, m := range w.samples {
		i := slices.IndexFunc(got, func(o object) bool { return o["message_id"] == m.ID || o["id"] == m.ID })
		require.GreaterOrEqual(w, i, 0, "the sample %s is missing", m.ID)
		for key, want := range jsonOf(w.T, m, forms, exemptions...) {
			assert.Equal(w, want, got[i][key], "%s of the sample %s; show the field, or add an Exemption", key, m.ID)
		}
	}
}
