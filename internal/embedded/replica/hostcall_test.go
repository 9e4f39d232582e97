package replica

// Goal: nodes of different releases understand each other. Method: the names and kinds of all that the calls to a host carry, and the bytes
// of a feed, are compared with those that released versions use.

import (
	"encoding/hex"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// wireSchema has one line for each value that a call carries: the name of the call, the path of field names, and the kind.
type wireSchema map[string][]string

func describeCall[A, R any](s wireSchema, q question[A, R]) {
	s[q.name] = slices.Concat(
		describeType(q.name+" argument", reflect.TypeFor[A]()), describeType(q.name+" reply", reflect.TypeFor[reply[R]]()))
}

// describeType leaves out the names of types, since package codec does not send them. outer is the structs that contain t.
func describeType(path string, t reflect.Type, outer ...reflect.Type) (lines []string) {
	switch kind := t.Kind(); {
	case t == reflect.TypeFor[model.Position](): // it has a binary encoding of its own
		return []string{path + " position"}
	case kind == reflect.Pointer:
		return describeType(path+"*", t.Elem(), outer...)
	case kind == reflect.Slice || kind == reflect.Array:
		return describeType(path+"[]", t.Elem(), outer...)
	case slices.Contains(outer, t):
		return []string{path + " recursive"}
	case kind != reflect.Struct:
		return []string{fmt.Sprint(path, " ", kind)}
	}
	for f := range t.Fields() {
		if f.IsExported() {
			lines = append(lines, describeType(path+"."+f.Name, f.Type, append(outer, t)...)...)
		}
	}
	if lines == nil {
		return []string{path + " struct"}
	}
	return lines
}

// A call or a field may be added, with its line in testdata/hostcalls.txt. No line there may ever change.
func TestHostCallsKeepTheirNames(t *testing.T) {
	s := wireSchema{}
	describeCall(s, askArrears)
	describeCall(s, askArrivals)
	describeCall(s, askCompare)
	describeCall(s, askConsumers)
	describeCall(s, askCut)
	describeCall(s, askCutCommands)
	describeCall(s, askCutState)
	describeCall(s, askDistance)
	describeCall(s, askEnd)
	describeCall(s, askFinish)
	describeCall(s, askFinished)
	describeCall(s, askFlow)
	describeCall(s, askFlowRun)
	describeCall(s, askFlows)
	describeCall(s, askFollows)
	describeCall(s, askForemost)
	describeCall(s, askForwarded)
	describeCall(s, askLastSeq)
	describeCall(s, askLife)
	describeCall(s, askMessage)
	describeCall(s, askMessages)
	describeCall(s, askOutboxes)
	describeCall(s, askOwing)
	describeCall(s, askPace)
	describeCall(s, askPage)
	describeCall(s, askPreparePurge)
	describeCall(s, askPrepareUpdates)
	describeCall(s, askProgress)
	describeCall(s, askRecorded)
	describeCall(s, askRecording)
	describeCall(s, askReleaseCut)
	describeCall(s, askRenewal)
	describeCall(s, askRoom)
	describeCall(s, askSeen)
	describeCall(s, askStats)
	describeCall(s, askTrack)
	describeCall(s, askUnsealed)
	require.ElementsMatch(t, slices.Collect(maps.Keys(answerers)), slices.Collect(maps.Keys(s)), "a call is missing in this test")

	recorded, err := os.ReadFile("testdata/hostcalls.txt")
	require.NoError(t, err)
	have := slices.Concat(slices.Collect(maps.Values(s))...)
	slices.Sort(have)
	require.Equal(t, strings.Split(strings.TrimSpace(strings.ReplaceAll(string(recorded), "\r", "")), "\n"), have)
}

func TestFeedKeepsItsEncoding(t *testing.T) {
	const released = "1a1b1e01010102030405060708090a0b000000000000000c0000000000000004000000626f6479011011121314" +
		"010001011501161701010102030405060708090a0b000000000000000c000000000000000118"
	effect := machine.Effect{
		Kind: machine.EffectDeliver, Part: 1, Level: 2, Consumer: 3, Tag: 4, Slot: 5, Seq: 6, Ref: 7, Size: 8, Deliveries: 9, Failures: 10,
		At: 11, Arrived: 12,
	}
	want := news{
		clock: machine.Clock{Ahead: 13, Offset: -14}, now: 15, effects: []machine.Effect{effect}, messages: [][]byte{[]byte("body")},
		views: []consumerView{{consumer: 16, deliverable: 17, unacked: 18, peers: 19, opens: 20, grouped: true}},
		first: true, queues: []model.QueueID{21},
		holdings: []holding{{consumer: 22, epoch: 23, held: []machine.Effect{effect}, holds: []uint64{24}}},
	}
	encoded := want.appendTo(nil, func(dst []byte, _ *machine.Effect) []byte { return append(dst, "body"...) })
	require.Equal(t, released, hex.EncodeToString(encoded))
	got, err := decodeNews(encoded)
	require.NoError(t, err)
	require.Equal(t, want, got)
}
