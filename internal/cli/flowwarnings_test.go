package cli

// Goal: each command that ends a flow as a side effect says so before it acts, and no other command does.

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestCommandsWarnOfFlows(t *testing.T) {
	everywhere(t, func(t *testing.T, p testBroker) {
		for _, command := range []string{
			"abort mail ID/1", "abort mail -id ID/1", "cancel mail -id ID/2 -yes", "cancel mail -seq SEQ",
			"cancel mail -all", "purge mail -all",
		} {
			id, seq := strings.ReplaceAll(strings.ReplaceAll(command, " ", "_"), "/", "_"), uint64(0)
			p.with(func(b *bourse.Broker) {
				kind := bourse.Kind[int]{Name: "send", Queue: "mail"}
				steps := []flow.Step{flow.NewStep("1", kind, 1), flow.NewStep("2", kind, 2)}
				_, err := flow.Start(ctx, b, flow.Flow{ID: id, OnDead: flow.CancelRest, Steps: steps})
				require.NoError(t, err)
				testenv.Until(t, func() bool {
					for m := range b.Browse(ctx, "mail", bourse.BrowseOptions{}) {
						if m.ID == id+"/2" {
							seq = m.Seq
						}
					}
					return seq != 0
				})
			})
			warning := `warning: This cancels the rest of the flow "` + id + `", 2 of its 2 steps`
			_, _, errs := p.run("", "cancel", "mail", "-all", "-dry-run")
			require.Contains(t, errs, warning)
			p.fails(warning, "purge", "mail")
			_, _, errs = p.run("", "cancel", "mail", "-kind", "other")
			require.Empty(t, errs)

			var both bytes.Buffer
			args := strings.Fields(strings.NewReplacer("ID", id, "SEQ", fmt.Sprint(seq)).Replace(command))
			require.Equal(t, exitOK, runOn(console{ctx, strings.NewReader(""), &both, &both}, p.args(args)), &both)
			require.True(t, strings.HasPrefix(both.String(), warning), "%s: %s", command, &both)
			p.with(func(b *bourse.Broker) {
				s, err := flow.Wait(ctx, b, id)
				require.NoError(t, err)
				require.Equal(t, flow.Failed, s.State)
			})
		}
	})
}
