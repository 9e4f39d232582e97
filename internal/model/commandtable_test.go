package model

import (
	"os"
	"regexp"
	"strconv"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/wire"
)

func TestEveryCommandIsClassified(t *testing.T) {
	source, err := os.ReadFile("command.go")
	require.NoError(t, err)
	names := map[CommandKind]string{}
	for _, match := range regexp.MustCompile(`(Cmd\w+) +CommandKind = (\d+)`).FindAllStringSubmatch(string(source), -1) {
		number, err := strconv.ParseUint(match[2], 10, 8)
		require.NoError(t, err)
		names[CommandKind(number)] = match[1]
	}
	for i := range commands {
		kind := CommandKind(i)
		name, declared := names[kind]
		assert.Equal(t, declared, kind.Repair() != 0, "command %d (%s) needs a constant and a row with a policy for Repair", kind, name)
		if kind.Repair() != RepairNever {
			assert.Equal(t, kind.HoldsMessage(), kind.Repair() == RepairEnqueues, "%s: Repair must keep every message", name)
		}
		head := make([]byte, 64)
		if kind == CmdChange {
			head[0] = byte(ChangeEdit)
		}
		if kind == CmdScheduleRun {
			head = ScheduleRun{Schedule: 1, Due: 1, RunAt: 1, Next: 2, Outcome: OutcomeHere}.AppendTo(nil, 0)[CommandHeader:]
		}
		r := wire.NewReader(head)
		kind.SkipToTargets(&r)
		assert.Equal(t, kind.HoldsMessage() && !kind.HasParts(), r.Err() == nil, "%s: SkipToTargets and the table disagree", name)
	}
}
