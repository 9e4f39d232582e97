package machine_test

// Goal: a log replays as it ran, under each version of the rules. Method: testdata/logs.golden.gz has logs with what 6624068a made of them,
// and is never rewritten. A new version of the rules adds a file of its own. An empty line ends a log, which has these lines:
//
//	NAME
//	SNAPSHOT                   the state at the beginning, in hex
//	apply REF COMMAND OUTCOME  the command in hex; see outcomeOf
//	state DIGEST               see digestOf

import (
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

func TestGoldenLogs(t *testing.T) {
	files, err := filepath.Glob("testdata/logs*.golden.gz")
	require.NoError(t, err)
	followed := map[machine.Rules]bool{}
	for _, file := range files {
		for log := range strings.SplitSeq(readGzipped(t, file), "\n\n") {
			lines := strings.Split(log, "\n")
			t.Run(lines[0], func(t *testing.T) { replayGoldenLog(t, lines[1], lines[2:], followed) })
		}
	}
	t.Run("AllRules", func(t *testing.T) {
		for rules := range machine.RulesLatest + 1 {
			require.True(t, followed[rules], "no log has run under version %d of the rules: add a file with such logs", rules)
		}
	})
}

// replayGoldenLog adds to followed the rules under which the commands were applied.
func replayGoldenLog(t *testing.T, snapshot string, lines []string, followed map[machine.Rules]bool) {
	m, err := machine.DecodeMachine(decodeHex(t, snapshot), func(logapi.Ref) {})
	require.NoError(t, err)
	for i, line := range lines {
		if digest, ok := strings.CutPrefix(line, "state "); ok {
			require.Equal(t, digest, digestOf(m), "line %d: the commands lead to another state", i+3)
			continue
		}
		fields := strings.SplitN(line, " ", 4)
		ref, err := strconv.ParseUint(fields[1], 10, 64)
		require.NoError(t, err)
		cmd := decodeHex(t, fields[2])
		followed[m.Rules()] = true
		require.Equal(t, fields[3], outcomeOf(m, logapi.Ref(ref), cmd), "line %d: a command of kind %d has another outcome", i+3, cmd[0])
	}
	m.Check()
}

// outcomeOf applies a command, and describes its answer and its effects. It leaves out what a later release may change: the text of an
// error, the report of a Reconcile, how early the machine asks for a tick, and new fields of Effect.
func outcomeOf(m *machine.Machine, ref logapi.Ref, cmd []byte) string {
	applied, effects := m.Apply(ref, cmd, nil)
	answer := applied.Answer
	if answer.Code == machine.AnswerError || model.CommandKind(cmd[0]) == model.CmdReconcile {
		answer.Data = nil
	}
	text := fmt.Appendf(nil, "%d [%x] %d", answer.Code, answer.Data, applied.Kept)
	for _, e := range effects {
		if e.Kind == machine.EffectWake {
			continue
		}
		text = fmt.Appendf(text, "; %d %t %t %q", []any{
			e.Kind, e.Queue, e.Consumer, e.Tag, e.Slot, e.Seq, e.Ref, e.Part, e.Size, e.Level, e.Deliveries, e.Failures, e.Crashes,
			e.Reason, e.At, e.Arrived,
		}, e.CanWait, e.NearLimit, e.Note)
	}
	return string(text)
}

// digestOf identifies the snapshot of m. Its bytes cannot change, because new state needs new rules or a new command.
func digestOf(m *machine.Machine) string {
	sum := sha256.Sum256(m.AppendTo(nil))
	return hex.EncodeToString(sum[:6])
}

func decodeHex(t *testing.T, text string) []byte {
	b, err := hex.DecodeString(text)
	require.NoError(t, err)
	return b
}

func readGzipped(t *testing.T, file string) string {
	f, err := os.Open(file)
	require.NoError(t, err)
	defer f.Close()
	r, err := gzip.NewReader(f)
	require.NoError(t, err)
	text, err := io.ReadAll(r)
	require.NoError(t, err)
	return strings.TrimSpace(string(text))
}
