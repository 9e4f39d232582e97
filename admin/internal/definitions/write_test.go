package definitions_test

// Goal: RabbitMQ 4.3 accepts an export, and exports in the old format still import. Method: the rules of RabbitMQ 4.3 for declaring a
// queue, as a table. Package admin tests round trips through the API.

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/definitions"
	"github.com/boursemq/bourse/internal/test/admintest"
)

func TestDefinitionsExportSuitsRabbitMQ43(t *testing.T) {
	const shared = "x-queue-type x-expires x-message-ttl x-dead-letter-exchange x-dead-letter-routing-key x-max-length " +
		"x-max-length-bytes x-overflow x-single-active-consumer "
	accepted := map[any]string{
		"classic": shared + "x-max-priority", "quorum": shared + "x-delivery-limit x-consumer-timeout x-quorum-initial-group-size",
	}
	var export bytes.Buffer
	omissions, err := exportBroker(declaredBroker(t, admintest.AwkwardDeclarations()...), &export, "")
	require.NoError(t, err)
	var file struct {
		Queues []struct {
			Name       string
			Durable    bool
			AutoDelete bool `json:"auto_delete"`
			Arguments  map[string]any
		}
	}
	require.NoError(t, json.Unmarshal(export.Bytes(), &file))
	require.Len(t, file.Queues, 15)
	for _, q := range file.Queues {
		t.Run(q.Name, func(t *testing.T) {
			typ := q.Arguments["x-queue-type"]
			require.True(t, q.Durable)
			require.False(t, q.AutoDelete && typ == "quorum")
			for key := range q.Arguments {
				require.Contains(t, strings.Fields(accepted[typ]), key)
			}
		})
	}
	require.Subset(t, omitted(t, omissions),
		[]string{"queue memory Transient", "queue endless AckDeadline", "queue levels AckDeadline", "queue tail Retry"})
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
		omissions, err := definitions.Write(&export, "", q)
		require.NoError(t, err)
		require.Empty(t, omissions)
		var file struct {
			Queues []struct{ Arguments json.RawMessage }
		}
		require.NoError(t, json.Unmarshal(export.Bytes(), &file))
		require.JSONEq(t, want, string(file.Queues[0].Arguments))
	}
}

func TestDefinitionsExportOfAnEarlierRelease(t *testing.T) {
	d := importInto(t, declaredBroker(t), `{"product_name":"bourse","queues":[{"name":"q","durable":true,"auto_delete":false,
		"arguments":{"x-queue-type":"classic","x-max-priority":1,"x-single-active-consumer":true}}]}`)
	require.Equal(t, []bourse.Declaration{bourse.Queue{Name: "q", Priorities: 2, SingleActiveConsumer: true}}, d.Declarations)
}
