package machine

// Goal: every later release reads the snapshots of a release, replays its commands to the same state, and writes the same bytes as long as
// the rules are those of that release. Method: each line of testdata/snapshots.golden is a goldenStep that 3b12fdf3 took in the tests of
// this package. Together they have every layout, flag, role, section and kind of command of that release. testdata/tagged.golden has what
// cede82f7 added: layout 10 with each section, and the commands from 58 on. The files are never rewritten.

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
)

// goldenStep is a command between two snapshots. All three are in hex.
type goldenStep struct {
	Name                   string
	Before, Command, After string
	Ref                    logapi.Ref // of the command
	Answer                 uint64
	Refs                   []logapi.Ref // what After keeps in the log, sorted
	// Queues is what After holds, without zero values. It finds a mistake that the reader and the writer share.
	Queues json.RawMessage
}

func TestGoldenSnapshots(t *testing.T) {
	for _, file := range []string{"snapshots.golden", "tagged.golden"} {
		t.Run(file, func(t *testing.T) { replayGoldenSteps(t, "testdata/"+file) })
	}
}

func replayGoldenSteps(t *testing.T, file string) {
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	require.NotEmpty(t, text)
	for line := range bytes.Lines(text) {
		var step goldenStep
		require.NoError(t, json.Unmarshal(line, &step))
		t.Run(step.Name, func(t *testing.T) {
			m, refs := readGoldenSnapshot(t, step.After)
			require.Equal(t, step.Refs, refs)
			requireJSONSubset(t, "queues", parseExactJSON(t, step.Queues), parseExactJSON(t, queuesAsJSON(t, m)))

			m, _ = readGoldenSnapshot(t, step.Before)
			cmd, err := hex.DecodeString(step.Command)
			require.NoError(t, err)
			applied, _ := m.Apply(step.Ref, cmd, nil)
			require.Equal(t, step.Answer, applied.Answer.Code)
			require.Equal(t, step.After, hex.EncodeToString(m.AppendTo(nil)), "the command leads to another state")
		})
	}
}

func readGoldenSnapshot(t *testing.T, text string) (m *Machine, refs []logapi.Ref) {
	snapshot, err := hex.DecodeString(text)
	require.NoError(t, err)
	m, err = DecodeMachine(snapshot, func(ref logapi.Ref) { refs = append(refs, ref) })
	require.NoError(t, err)
	m.Check()
	require.Equal(t, text, hex.EncodeToString(m.AppendTo(nil)), "the snapshot is written differently")
	slices.Sort(refs)
	return m, refs
}

func queuesAsJSON(t *testing.T, m *Machine) []byte {
	var queues []any
	for _, q := range m.Order {
		queues = append(queues, map[string]any{
			"Name": q.Def.Name, "Counters": q.Counters(), "Messages": slices.Collect(q.Messages), "Consumers": slices.Collect(q.Consumers),
		})
	}
	text, err := json.Marshal(queues)
	require.NoError(t, err)
	return text
}

// parseExactJSON keeps numbers as text, since a float64 would round the times.
func parseExactJSON(t *testing.T, text []byte) (value any) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	require.NoError(t, decoder.Decode(&value))
	return value
}

// requireJSONSubset lets the objects in got have further fields, which later releases may add.
func requireJSONSubset(t *testing.T, path string, want, got any) {
	require.IsType(t, want, got, path)
	switch want := want.(type) {
	case map[string]any:
		for name, value := range want {
			requireJSONSubset(t, path+"."+name, value, got.(map[string]any)[name])
		}
	case []any:
		require.Len(t, got, len(want), path)
		for i, value := range want {
			requireJSONSubset(t, fmt.Sprintf("%s[%d]", path, i), value, got.([]any)[i])
		}
	default:
		require.Equal(t, want, got, path)
	}
}
