package replica

// Goal: nodes of different releases understand each other. Method: the names and kinds of all values in host calls are compared with those
// that released versions use.

import (
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

// wireSchema has one line for each value that a call carries: the name of the call, the path of field names, and the kind.
type wireSchema map[string][]string

func describeCall[P part, A, R any](s wireSchema, q hostCall[P, A, R]) {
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
	describeCall(s, callArrivals)
	describeCall(s, callBrowse)
	describeCall(s, callCompare)
	describeCall(s, callCompareSteps)
	describeCall(s, callConsumers)
	describeCall(s, callCut)
	describeCall(s, callCutCommands)
	describeCall(s, callCutRecorded)
	describeCall(s, callCutRelease)
	describeCall(s, callCutState)
	describeCall(s, callCutStop)
	describeCall(s, callFinish)
	describeCall(s, callFinished)
	describeCall(s, callFlow)
	describeCall(s, callFlows)
	describeCall(s, callFollows)
	describeCall(s, callForwarded)
	describeCall(s, callFullGroup)
	describeCall(s, callGroupStats)
	describeCall(s, callConfiguredGroups)
	describeCall(s, callHandlerWaits)
	describeCall(s, callHead)
	describeCall(s, callInbox)
	describeCall(s, callJournal)
	describeCall(s, callLargestGroups)
	describeCall(s, callLastSeq)
	describeCall(s, callLifetime)
	describeCall(s, callMessages)
	describeCall(s, callOutboxes)
	describeCall(s, callOverdue)
	describeCall(s, callPace)
	describeCall(s, callPeek)
	describeCall(s, callPending)
	describeCall(s, callPreparePurge)
	describeCall(s, callPrepareUpdates)
	describeCall(s, callProgress)
	describeCall(s, callRenew)
	describeCall(s, callRoom)
	describeCall(s, callStats)
	describeCall(s, callStepPlace)
	describeCall(s, callStepActivity)
	describeCall(s, callTrack)
	describeCall(s, callUnsealed)
	describeCall(s, callUnsentTo)
	describeCall(s, callWatch)
	describeCall(s, callCarried)
	describeCall(s, callSearch)
	describeCall(s, callValue)
	require.ElementsMatch(t, slices.Collect(maps.Keys(hostCallHandlers)), slices.Collect(maps.Keys(s)), "a call is missing in this test")

	recorded, err := os.ReadFile("testdata/hostcalls.txt")
	require.NoError(t, err)
	have := slices.Concat(slices.Collect(maps.Values(s))...)
	slices.Sort(have)
	require.Equal(t, strings.Split(strings.TrimSpace(strings.ReplaceAll(string(recorded), "\r", "")), "\n"), have)
}
