package cli

// Goal: the commands for message groups show and change exactly the group that they name, and never pause its queue. Method: as in
// apicommands_test.go, and a server that lacks the routes of groups.

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// fieldsOfLines returns the lines of a table, with single spaces.
func fieldsOfLines(out string) (lines []string) {
	for line := range strings.Lines(out) {
		lines = append(lines, strings.Join(strings.Fields(line), " "))
	}
	return lines
}

func (p testBroker) configuredGroups(queue string) (all []bourse.GroupStats) {
	p.with(func(b *bourse.Broker) {
		var err error
		all, err = b.ConfiguredGroups(ctx, queue, "", 100)
		require.NoError(p.t, err)
		q, _ := inspect.QueueStats(p.t, b, queue)
		require.False(p.t, q.Paused, "the whole queue is paused")
	})
	return all
}

func TestGroupCommands(t *testing.T) {
	const odd = "../\u202e a"
	everywhere(t, func(t *testing.T, p testBroker) {
		p.with(func(b *bourse.Broker) {
			require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "sync", GroupMaxMessages: 3}))
			big := bourse.Message{RoutingKey: "sync", GroupID: "big"}
			require.NoError(t, b.PublishBatch(ctx, []bourse.Message{big, big, big, {RoutingKey: "sync", GroupID: odd}}))
		})
		require.Equal(t, `group "../\u202e a" of sync is paused`+"\n", p.ok("pause-group", "sync", odd))
		out := p.ok("limit-group", "sync", "big", "-rate", "10/m", "-burst", "2")
		require.Contains(t, out, "concurrency as in the queue, rate 10/1m,burst=2")
		p.ok("limit-group", "sync", "big", "-concurrency", "4")
		all := p.configuredGroups("sync")
		require.Len(t, all, 2)
		require.True(t, all[0].ID == odd && all[0].Paused)
		require.Equal(t, bourse.GroupLimits{Concurrency: 4, Rate: bourse.Rate{Deliveries: 10, Per: time.Minute, Burst: 2}}, all[1].Limits)

		lines := fieldsOfLines(p.ok("groups", "sync"))
		require.Len(t, lines, 3)
		require.Equal(t, "group backlog share unacked oldest state concurrency rate", lines[0])
		require.Regexp(t, `^big 3 75% 0 \S+ full 4 10/1m,burst=2$`, lines[1])
		require.Regexp(t, `^"\.\./\\u202e a" 1 25% 0 \S+ paused - -$`, lines[2])
		_, _, errs := p.run("", "groups", "sync", "-limit", "1")
		require.Equal(t, "these are the largest of 2 groups\nnot listed: 1 paused group; see -configured\n", errs)
		require.Equal(t, []any{odd, "big"}, column(t, p.ok("groups", "sync", "-configured", "-json"), "group_id"))
		require.Equal(t, []any{true}, column(t, p.ok("groups", "sync", odd, "-json"), "paused"))
		require.Contains(t, p.ok("stats", "-json"), "paused_groups")

		require.Contains(t, p.ok("limit-group", "sync", "big", "-rate", "-1"), "concurrency 4, rate unlimited")
		p.ok("resume-group", "sync", odd)
		p.ok("limit-group", "sync", "big", "-reset")
		require.Empty(t, p.configuredGroups("sync"))
	})
}

func TestMistakesWithGroups(t *testing.T) {
	p := running(t, filled(t))
	for _, command := range []string{"pause-group", "resume-group", "groups"} {
		p.fails("GROUP is empty", command, "jobs", "")
		p.fails("missing", command, "missing", "g")
		_, out, errs := p.run("", command, "jobs", "\x1b[2J")
		require.NotContains(t, out+errs, "\x1b")
	}
	p.fails("control character", "pause-group", "jobs", "\x1b[2J")
	p.fails("too few", "pause-group", "jobs")
	p.fails("too many", "pause", "jobs", "g")
	p.fails("not defined: -group", "pause", "jobs", "-group", "g")
	p.fails("cannot be combined with GROUP", "groups", "jobs", "g", "-configured")
	p.fails("-limit is 1001", "groups", "jobs", "-limit", "1001")
	p.fails("name the limits", "limit-group", "jobs", "g")
	p.fails("name the limits", "limit-group", "jobs", "g", "-reset", "-rate", "1/s")
	p.fails("-burst needs -rate", "limit-group", "jobs", "g", "-burst", "1")
	p.fails("concurrency: is -2", "limit-group", "jobs", "g", "-concurrency", "-2")
	for _, rate := range []string{"", "10", "10/", "/s", "0/s", "-1/s", "1/0s", "1.5/s", "1/month"} {
		p.fails("want deliveries per period", "limit-group", "jobs", "g", "-rate", rate)
	}
	require.Empty(t, p.configuredGroups("jobs"))

	for _, c := range []struct{ command, group, warning string }{
		{"pause-group", "g", ""}, {"pause-group", "G", "has no messages"},
		{"resume-group", "g", ""}, {"resume-group", "g", "was not paused"},
	} {
		status, _, errs := p.run("", c.command, "jobs", c.group)
		require.Equal(t, exitOK, status, errs)
		require.Contains(t, errs, c.warning)
		require.Equal(t, c.warning == "", errs == "", errs)
	}
}

func TestManyConfiguredGroups(t *testing.T) {
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	require.NoError(t, err)
	defer b.Close()
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	var want []any
	for i := range bourse.MaxListedGroups + 1 {
		id := fmt.Sprintf("%04d", i)
		want = append(want, id)
		require.NoError(t, b.PauseGroup(ctx, "q", id))
	}
	p := testBroker{t: t, at: served(t, admin.Handler(b, admin.Options{BehindLogin: true}))}
	require.Equal(t, want, column(t, p.ok("groups", "q", "-configured", "-json"), "group_id"))
	_, out, errs := p.run("", "groups", "q", "-configured", "-json", "-limit", "2")
	require.Equal(t, want[:2], column(t, out, "group_id"))
	require.Contains(t, errs, "stopped after 2 groups")
}

func TestRatesOfGroupsReadBack(t *testing.T) {
	for _, text := range []string{"10/1s", "5/1m30s", "1/10m", "600/1h", "2/1h30m", "3/1.5ms", "1/168h", "7/10s"} {
		rate, err := parseRate(text, 0)
		require.NoError(t, err)
		require.Equal(t, text, groupLimits{Rate: rate}.rate(""))
	}
}
