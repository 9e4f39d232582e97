package prometheus_test

// Goal: the dashboard, the alert rules and the manual name only metrics that exist. Method: their names and labels are looked up in a
// scrape. promtool_test.go gives the files to Prometheus's own tool.

import (
	"encoding/json"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/prometheus"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
)

func metricFile(t *testing.T, name string) string {
	text, err := os.ReadFile(name)
	require.NoError(t, err)
	return string(text)
}

type panel struct {
	Title   string
	Targets []struct{ Expr, LegendFormat string }
}

func dashboardPanels(t *testing.T) []panel {
	var dashboard struct{ Panels []panel }
	require.NoError(t, json.Unmarshal([]byte(metricFile(t, "../../monitoring/dashboard.json")), &dashboard))
	require.NotEmpty(t, dashboard.Panels)
	return dashboard.Panels
}

// A query that does not aggregate draws a line for each instance, so its legend must tell them apart.
func TestDashboardShowsAllInstances(t *testing.T) {
	for _, p := range dashboardPanels(t) {
		for _, target := range p.Targets {
			require.Contains(t, target.Expr, `job="$job"`)
			require.NotContains(t, target.Expr, `instance="`)
			if !strings.Contains(target.LegendFormat, "{{instance}}") {
				require.Regexp(t, `^(histogram_quantile\(0\.\d+, )?(sum|max|min)\b`, target.Expr)
			}
		}
	}
}

// metricsOfAll is a scrape with every metric, those of a cluster too.
func metricsOfAll(t *testing.T) admintest.Metrics {
	cluster := prometheus.ClusterMetrics(admintest.TroubledCluster())
	b := busyBroker(t)
	addIdleOutbox(b)
	require.NoError(t, b.PauseGroup(t.Context(), "jobs", "acme"))
	remotetest.Dial(t, remotetest.Serve(t, b, remote.ServerOptions{}))
	h := prometheus.NewHandler(b, prometheus.Options{MaxQueues: maxQueues, AMQP: idleAMQPServer{}})
	flows := prometheus.FlowMetrics(bourse.Stats{Flows: &bourse.FlowStats{}})
	problems := prometheus.ProblemMetrics(bourse.JobProblem{Queue: "mail", Reason: "jobs_failing"})
	offsite := prometheus.OffsiteMetrics(bourse.OffsiteStats{State: "ok"})
	return admintest.ParseMetrics(t, admintest.Scrape(t, h).Text+cluster+flows+problems+offsite)
}

type idleAMQPServer struct{}

func (idleAMQPServer) Connections() []amqp.Connection { return nil }

func TestMetricsInFiles(t *testing.T) {
	s := metricsOfAll(t)
	s.Has(t, map[string]float64{
		"cluster_has_leader": 1, "cluster_lag_entries": 5, "cluster_leaderless_queues": 3, `cluster_queues_led{node="2"}`: 4,
		`cluster_member_up{node="1"}`: 1, `cluster_member_up{node="2"}`: 0, `cluster_member_up{node="3"}`: 0,
		`cluster_member_lag_entries{node="2"}`: 70, `cluster_member_last_contact_seconds{node="2"}`: 1.5,
		`cluster_member_disk_available_bytes{node="2"}`: 0, "cluster_problems": 27, "cluster_elections_total": 7,
	})
	s.Has(t, map[string]float64{`cluster_moves{reason="rebuild"}`: 0, `cluster_moves{reason="share"}`: 1})
	require.NotContains(t, s.Series, `cluster_member_lag_entries{node="3"}`, "it is not known")
	for _, kind := range engine.ProblemKinds() {
		labels := `kind="` + kind + `",node="3"`
		if kind == "broken_link" {
			labels += `,from="1"`
		}
		s.Has(t, map[string]float64{"cluster_problem{" + labels + "}": 1})
		require.Contains(t, metricFile(t, "../../monitoring/alerts.yml"), `bourse_cluster_problem{kind="`+kind+`"} == 1`)
	}
	series := map[string]string{} // all of each name, joined
	for one := range s.Series {
		name, _, _ := strings.Cut(one, "{")
		series[name] += one
	}
	named, label := regexp.MustCompile(`\bbourse_([a-z_]+)(\{[^}]*\})?`), regexp.MustCompile(`([a-z]+)=`)
	for _, file := range []string{"../../monitoring/dashboard.json", "../../monitoring/alerts.yml", "../../monitoring/alerts_test.yml"} {
		for _, m := range named.FindAllStringSubmatch(metricFile(t, file), -1) {
			require.Contains(t, series, m[1], file)
			for _, l := range label.FindAllStringSubmatch(m[2], -1) {
				require.True(t, l[1] == "instance" || l[1] == "job" || strings.Contains(series[m[1]], l[0]), "%s: %s", file, m[0])
			}
		}
	}

	manual := metricFile(t, "../../../docs/reference/metrics.md") + metricFile(t, "../../../docs/reference/monitoring.md")
	tests := metricFile(t, "../../monitoring/alerts_test.yml")
	for name := range s.Kinds {
		require.True(t, strings.Contains(manual, "`bourse_"+name+"`"), "the manual lacks %s", name)
	}
	s.Kinds["definitions_info"] = "gauge" // package deployment adds it, and its tests check it
	for _, m := range named.FindAllStringSubmatch(manual, -1) {
		require.Contains(t, s.Kinds, admintest.HistogramSuffix.ReplaceAllString(m[1], ""), "the manual")
	}
	for _, m := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(metricFile(t, "../../monitoring/alerts.yml"), -1) {
		require.True(t, strings.Contains(tests, "alertname: "+m[1]+"\n"), "%s has no test", m[1])
		require.True(t, strings.Contains(manual, "`"+m[1]+"`"), "the manual lacks %s", m[1])
	}
}
