package cli

// Goal: an unset shell variable selects no message, and orphans run only if the user has said so.

import (
	"bytes"
	"io"
	"io/fs"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestEmptySelections(t *testing.T) {
	p := running(t, filled(t))
	lines := [][]string{{"abort", "jobs", ""}, {"purge", "", "-all"}, {"cancel", "", "-all"}, {"replay", "", "-all"}}
	for _, f := range filterFlags {
		empty := "-" + f.Name + "="
		lines = append(lines, []string{"replay", empty}, []string{"cancel", "jobs", empty}, []string{"abort", "jobs", empty})
	}
	for _, action := range jobActions {
		lines = append(lines, []string{"jobs", "-yes", "-" + action.option, ""})
		for name := range strings.FieldsSeq("queue state kind group error arg search since until") {
			lines = append(lines, []string{"jobs", "-yes", "-" + action.option, "-" + name + "="})
		}
	}
	for _, line := range lines {
		status, out, _ := p.run("", line...)
		require.NotEqual(t, exitOK, status, "%q: %s", line, out)
	}
	require.Len(t, p.ids("jobs"), 3)
	require.Equal(t, "1 message replayed\n", p.ok("replay", "-all"))
}

// terminal is a stream that isTerminal accepts.
type terminal struct {
	io.ReadWriter
	fs.FileInfo
}

func (t terminal) Stat() (fs.FileInfo, error) { return t, nil }

func (terminal) Mode() fs.FileMode { return fs.ModeCharDevice }

func TestOrphansRunOnlyOnRequest(t *testing.T) {
	for _, command := range []string{"replay -id f/a", "jobs -replay f/a"} {
		for _, c := range []struct {
			options, typed string
			runs           bool
		}{{"", "yes", true}, {"", "no", false}, {"-yes", "", false}, {"-skip-orphans", "yes", false}, {"-yes -run-orphans", "", true}} {
			t.Run(command+" "+c.options+" "+c.typed, func(t *testing.T) {
				p := running(t, filled(t))
				_, err := flow.Start(ctx, p.b, flow.Flow{ID: "f", Steps: []flow.Step{flow.NewStep("a", bourse.Kind[int]{Name: "k", Queue: "mail"}, 1)}})
				require.NoError(t, err)
				testenv.Until(t, func() bool { return len(p.ids("mail")) == 1 })
				d, err := p.b.Get(ctx, "mail")
				require.NoError(t, err)
				require.NoError(t, d.Reject("no"))
				testenv.Until(t, func() bool { return len(p.ids(bourse.ParkingQueue)) == 2 })
				p.ok("cancel-flow", "f")

				var out bytes.Buffer
				in := terminal{ReadWriter: bytes.NewBufferString(c.typed + "\n")}
				runOn(console{ctx, in, &out, terminal{ReadWriter: &out}}, p.args(strings.Fields(command+" "+c.options)))
				require.Contains(t, out.String(), "1 dead letter that no flow waits for")
				require.Equal(t, c.runs, len(p.ids(bourse.ParkingQueue)) == 1, &out)
			})
		}
	}
}
