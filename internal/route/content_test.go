package route

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/rabbitmq/amqpprop"
)

// Goal: exchanges read the right part of a message besides its key. Method: tables of messages. A hashed value must go where the same text
// goes as a routing key.

// clientProperty returns the stored properties of an AMQP client that has set one property, given in its wire form.
func clientProperty(p amqpprop.Property, encoded string) []byte {
	return append(binary.BigEndian.AppendUint16([]byte{1}, 0x8000>>p), encoded...)
}

// hashing returns 64 queues behind the ConsistentHash exchange "x".
func hashing(t *testing.T, x Exchange) *declarations {
	x.Name = "x"
	x.Kind = ConsistentHash
	ds := []any{x}
	for i := range 64 {
		name := fmt.Sprint("q", i)
		ds = append(ds, queue{name}, Binding{Exchange: "x", Queue: name})
	}
	return declared(t, ds...)
}

func TestWhatAnExchangeHashes(t *testing.T) {
	header, id, stamp := Exchange{HashHeader: "h"}, Exchange{HashProperty: HashMessageID}, Exchange{HashProperty: HashTimestamp}
	correlated := Content{ID: "generated", Properties: clientProperty(amqpprop.CorrelationID, "\x02c7")}
	millis := Content{Properties: clientProperty(amqpprop.Timestamp, "\x00\x00\x01\x00\x00\x00\x00\x00")}
	uncopied := Content{Properties: clientProperty(amqpprop.Headers, "\x00\x00\x00\x0b\x08bourse.hB\x09")}
	byKey := hashing(t, Exchange{})
	for name, c := range map[string]struct {
		exchange Exchange
		header   any
		content  Content
		want     string
	}{
		"a string":               {header, "abc", Content{}, "abc"},
		"bytes":                  {header, []byte("abc"), Content{}, "abc"},
		"an integer":             {header, int32(-12), Content{}, "-12"},
		"a large integer":        {header, uint64(1 << 63), Content{}, "9223372036854775808"},
		"a boolean":              {header, true, Content{}, "true"},
		"no value":               {header, nil, Content{}, ""},
		"an uncopied header":     {Exchange{HashHeader: "bourse.h"}, nil, uncopied, "9"},
		"the message group":      {Exchange{HashHeader: GroupHeader}, nil, Content{GroupID: "g"}, "g"},
		"the correlation id":     {Exchange{HashProperty: HashCorrelationID}, nil, correlated, "c7"},
		"the id":                 {id, nil, Content{ID: "given"}, "given"},
		"a client without an id": {id, nil, correlated, ""},
		"the timestamp":          {stamp, nil, Content{Seconds: 17, HasTimestamp: true}, "17"},
		"milliseconds":           {stamp, nil, millis, "1099511627776"},
		"no timestamp":           {stamp, nil, Content{}, ""},
		"a client's first key":   {Exchange{}, nil, correlated, "key"},
	} {
		want, err := byKey.Route("x", c.want, nil, nil)
		require.NoError(t, err)
		got, err := hashing(t, c.exchange).RouteContent("x", "key", []string{"cc"}, map[string]any{"h": c.header}, &c.content, nil, true)
		require.NoError(t, err)
		require.Equal(t, want, got, name)
	}
}

func TestADelayedExchangeHoldsOnlyMessagesWithADelay(t *testing.T) {
	holder := DelayQueueName("x")
	top := declared(t, Exchange{Name: "x", Kind: Fanout, Delayed: true}, queue{holder}, queue{"q"}, Binding{Exchange: "x", Queue: "q"})
	require.Equal(t, []string{holder}, routed(t, top, "x", "", map[string]any{DelayHeader: time.Second.Milliseconds()}))
	require.Equal(t, []string{"q"}, routed(t, top, "x", "", map[string]any{DelayHeader: -1}))
	require.Equal(t, []string{"q"}, routed(t, top, "x", "", nil))
	require.Empty(t, routed(t, top, "", holder, nil), "the default exchange reaches no delay queue")
}

func TestLongExchangeNamesGetDistinctDelayQueues(t *testing.T) {
	for _, start := range []string{"", "a"} { // one of the two is cut within a character
		long := start + strings.Repeat("é", 125)
		name := DelayQueueName(long + "1")
		require.LessOrEqual(t, len(name), MaxNameBytes)
		require.True(t, utf8.ValidString(name))
		require.True(t, IsDelayQueue(name))
		require.NotEqual(t, name, DelayQueueName(long+"2"))
	}
}
