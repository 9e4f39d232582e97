//go:build promtool

package prometheus_test

// Goal: Prometheus accepts a scrape, the alert rules and the queries of the dashboard, and the alerts fire when they should. Method: its
// own tool, which `.ci/check admin/promtool` needs.

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPromtool(t *testing.T) {
	promtool := func(input string, args ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "promtool", args...)
		cmd.Stdin = strings.NewReader(input)
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "promtool %v (Debian's package prometheus has it)\n%s", args, out)
	}
	promtool(metricsOfAll(t).Text, "check", "metrics")
	promtool("", "check", "rules", "--lint-fatal", "../../monitoring/alerts.yml")
	promtool("", "test", "rules", "../../monitoring/alerts_test.yml")

	rules := "groups:\n- name: dashboard\n  rules:\n"
	tests := "tests:\n- interval: 10s\n  input_series:\n"
	for _, instance := range []string{"a", "b", "c"} {
		for _, s := range clusterSeries {
			tests += fmt.Sprintf("  - {series: 'bourse_%sjob=\"app\",instance=%q}', values: %s}\n", s[0], instance, s[1])
		}
	}
	tests += "  promql_expr_test:\n"
	variables := strings.NewReplacer("$__rate_interval", "1m", "$job", "app", "$instance", ".*", "$queue", ".*")
	for _, p := range dashboardPanels(t) {
		for i, target := range p.Targets {
			query := variables.Replace(target.Expr)
			rules += fmt.Sprintf("  - {record: query%d, expr: %q}\n", len(rules), query)
			if want, ok := clusterPanels[fmt.Sprint(p.Title, " ", i)]; ok {
				tests += fmt.Sprintf("  - {expr: %q, eval_time: 2m, exp_samples: [%s]}\n", query, want)
			}
		}
	}
	require.Equal(t, len(clusterPanels), strings.Count(tests, "eval_time"))
	file := filepath.Join(t.TempDir(), "dashboard.yml")
	require.NoError(t, os.WriteFile(file, []byte(rules), 0o600))
	promtool("", "check", "rules", file)
	require.NoError(t, os.WriteFile(file, []byte(tests), 0o600))
	promtool("", "test", "rules", file)
}

// clusterSeries is what each of three nodes exports, if each publishes and handles one job a second.
var clusterSeries = [][2]string{
	{`global_messages_received_total{`, "0+10x20"},
	{`jobs_total{queue="q",kind="mail",result="done",`, "0+10x20"},
	{`queue_messages_acked_total{queue="q",`, "0+30x20"},
	{`queue_dead_letters{queue="bourse.parked",`, "7x20"},
	{`cluster_problems{`, "0x20"},
	{`cluster_member_up{node="1",`, "1x20"},
	{`cluster_member_info{node="1",name="web-0",`, "1x20"},
}

// clusterPanels is what the dashboard then shows, by the title of a panel and the index of its query.
var clusterPanels = map[string]string{
	"Publishes 0":           `{value: 3}`,
	"Deliveries 1":          `{value: 3}`,
	"Done, by kind 0":       `{labels: '{kind="mail"}', value: 3}`,
	"Dead letters 0":        `{value: 7}`,
	"Disk 0":                `{value: 0}`,
	"Members that are up 0": `{labels: '{node="1",name="web-0"}', value: 1}`,
}
