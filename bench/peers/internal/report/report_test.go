package report

// Goal: the report matches the results. Method: fake results with round numbers.

import (
	"encoding/xml"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/bench/peers/internal/results"
)

func madeUp(name string, role results.Role, p50 float64, rates ...int) results.System {
	s := results.System{About: results.About{Name: name, Title: "<" + name + ">", Role: role, Nodes: 1}}
	s.Samples = map[string][]results.Sample{results.Backlog: {{
		Messages: 500, Seconds: 2, Drain: &results.Sample{Messages: 100, Seconds: 1},
		Memory: []results.Point{{Bytes: 1 << 20}, {Count: 500, Bytes: 3 << 20}},
	}}}
	for _, rate := range rates {
		sample := results.Sample{Messages: rate, Seconds: 1, ClientCPU: 1, ServerCPU: 0.5}
		s.Samples[results.W2] = append(s.Samples[results.W2], sample)
		sample.Latency = &results.Latency{P50: p50, P99: 0.01, P999: 0.1}
		s.Samples[results.W4] = append(s.Samples[results.W4], sample)
		s.Samples[results.W5] = append(s.Samples[results.W5], results.Sample{Messages: rate, Seconds: 1, Latency: sample.Latency})
	}
	if role == results.Peer {
		s.Beside = []string{"absent", "bourse-amqp"}
	}
	return s
}

func madeUpRun() *results.Run {
	return &results.Run{Rounds: 3, Seconds: 1, Backlog: 1000, Limit: 2, Systems: []results.System{
		madeUp("bourse-amqp", results.Bourse, 0.002, 40_000, 90_000, 60_000),
		madeUp("rabbitmq", results.Peer, 0.001, 10_000, 30_000, 12_000),
		madeUp("bourse-jobs", results.Bourse, 0.002, 100_000),
		madeUp("river-sqlite", results.Peer, 0.0019, 2000),
		madeUp("river-sqlite-jobs", results.Peer, 0.002, 1000),
		{About: results.About{Name: "asynq", Title: "asynq"}, Skipped: "a | b\nc"},
	}}
}

func TestMarkdown(t *testing.T) {
	text := Markdown(results.Runs{madeUpRun()})
	for _, want := range []string{
		"| System | W2: end to end | W2, all rounds | CPU µs, all processes |",
		"| **<bourse-amqp>** | 60,000 | 40,000 to 90,000 | 25.0 | 8.33 |",
		"| <rabbitmq> | 500 | 250 | 100 | 100 | 3.00 | 4,190 |",
		// The median of the ratios is 4, where the ratio of the medians would be 5.
		"| AMQP: W2 ÷ RabbitMQ | 4.00 | 3.00 to 5.00 | at least 3: met |",
		"| AMQP: server CPU per message ÷ RabbitMQ | 0.250 | 0.200 to 0.333 | at most 0.2: missed |",
		"(<river-sqlite>); not measured: asynq | 50.0 | 50.0 to 50.0 | – |",
		"| <rabbitmq> | <bourse-amqp> | confirm p50: 1.00 against 2.00 ms; delivery p50: 1.00 against 2.00 ms |",
		"| Rounds | 1 to 3 of 1 s; results are medians |",
		"| With 3 rounds | W2, W4, W5 on `bourse-amqp`, `rabbitmq` |",
		`| asynq | skipped: a \| b c |`,
	} {
		require.Contains(t, text, want)
	}
	require.NotContains(t, text, "| <river-sqlite> | <bourse-amqp> |", "5 % is no win")
	require.NotContains(t, text, "Failover", "it was not measured")
	for line := range strings.Lines(text) {
		require.True(t, line[0] == '|' || utf8.RuneCountInString(line) <= columns+1, line)
	}
}

func madeUpSlowRun() *results.Run {
	return &results.Run{Delays: results.Delays{Fsync: 2 * time.Millisecond, Disk: results.Queue}, Seconds: 3, Systems: []results.System{
		madeUp("floor", results.Floor, 0.0025, 1, 1, 1),
		madeUp("bourse-jobs", results.Bourse, 0.003, 7000, 9000, 8000),
		madeUp("river-sqlite-jobs", results.Peer, 0.004, 100),
		madeUp("asynq", results.Peer, 0.004, 300),
	}}
}

func madeUpTargets(model results.DiskModel) *results.Run {
	jobs := madeUp("bourse-jobs", results.Bourse, 0)
	jobs.Samples[results.Handlers1] = []results.Sample{{Messages: 8000, Published: 20_000, Seconds: 2}}
	jobs.Samples[results.Callers8] = []results.Sample{{Latency: &results.Latency{P50: 0.003, Mean: 0.006}}}
	return &results.Run{Delays: results.Unit.Delays(model), Targets: true, Seconds: 3, Systems: []results.System{
		madeUp("floor", results.Floor, 0.003, 1), jobs,
	}}
}

func TestWaits(t *testing.T) {
	overlap := madeUpTargets(results.Overlap)
	overlap.System("floor").Samples[results.W4][0].Latency.P50 = 0.004
	text := Markdown(results.Runs{madeUpTargets(results.Queue), overlap})
	require.Contains(t, text, "lone confirm | 3.00 ms | 4.00 ms | – |")
	require.Contains(t, text, "| 12.0 jobs per F (4,000/s) | 16.0 jobs per F (4,000/s) | at least 10: met | `bourse-jobs`, handlers1 |")
	require.Contains(t, text, "8 callers | 2.00 F (6.00 ms) | 1.50 F (6.00 ms) | at most 1.5: missed |")
	require.NotContains(t, text, "Three nodes:", "they were not measured")
}

func TestSlowDiskIsNamed(t *testing.T) {
	runs := results.Runs{madeUpRun(), madeUpSlowRun()}
	text := Markdown(runs)
	require.Contains(t, text, "| Delays | 2 ms added to each fsync; the concurrent fsyncs of one node queue |")
	require.Contains(t, text, "| Rounds | 3 of 3 s for the floor and bourse, and 1 for the other systems; results are medians |")
	require.Equal(t, 1, strings.Count(text, "### Latency compared\n"))
	require.Equal(t, 1, strings.Count(text, "### Latency compared, slow disk\n"))
	require.Contains(t, headline(runs), "| System | Fast disk | 2 ms added to each fsync |")
}

func TestHeadlineHasTheBestOfEachPeer(t *testing.T) {
	text := headline(results.Runs{madeUpRun(), madeUpSlowRun()})
	require.Contains(t, text, "64 goroutines each | 100,000 | 8,000 |")
	require.Contains(t, text, "| River | 2,000 |", "its batches are faster than its job API")
	require.Contains(t, text, "| asynq | – |", "it was skipped")
}

func TestRerunIsMarked(t *testing.T) {
	first, again := madeUpRun(), madeUpRun()
	first.System("river-sqlite-jobs").Failed = "out of order"
	again.Command = "go run . -systems=river-sqlite-jobs"
	again.Systems = []results.System{madeUp("river-sqlite-jobs", results.Peer, 0.002, 5000)}
	runs, err := results.Runs{first, madeUpSlowRun()}.Merge(again)
	require.NoError(t, err)
	require.NoError(t, checkPublishable(runs))
	text := Markdown(runs)
	require.Contains(t, text, "| † | from a separate run: `go run . -systems=river-sqlite-jobs`")
	require.Contains(t, text, "| <river-sqlite-jobs> † | 5,000 |")
	require.Contains(t, text, "| <river-sqlite-jobs> | 100 |", "the slow run keeps its own")
	require.Contains(t, text, "not measured: asynq † | 20.0 |")
	require.Contains(t, charts(first)[throughputChart], "river-sqlite-jobs&gt; †")
	require.Contains(t, headline(runs), "| River | 5,000 (in a separate run) |")

	again.Systems = []results.System{madeUp("rabbitmq", results.Peer, 0.002, 5000)}
	delete(again.Systems[0].Samples, results.W4)
	_, err = runs.Merge(again)
	require.ErrorContains(t, err, "would replace rabbitmq without its workload W4")
	again.Seconds = 2
	_, err = runs.Merge(again)
	require.ErrorContains(t, err, "must be the same")
}

func TestNumber(t *testing.T) {
	for v, want := range map[float64]string{0: "–", 0.1234: "0.123", 9.996: "10.0", 99.96: "100", 1234: "1,230", 1_595_001: "1,600,000"} {
		require.Equal(t, want, number(v))
	}
}

func TestChartsAreXML(t *testing.T) {
	drawn := charts(madeUpRun())
	require.Len(t, drawn, 5)
	for name, svg := range drawn {
		var parsed struct {
			Texts []string `xml:"text"`
		}
		require.NoError(t, xml.Unmarshal([]byte(svg), &parsed), name)
		require.Contains(t, parsed.Texts, "<rabbitmq>", name)
		require.NotRegexp(t, `NaN|Inf|%!|="-\d`, svg, name)
	}
	require.Empty(t, charts(&results.Run{}))
	slow := madeUpRun()
	slow.System("river-sqlite").Samples[results.W5][0].Messages = 85
	require.NotContains(t, charts(slow)[deliveryChart], "river-sqlite&")
	require.Contains(t, drawn[deliveryChart], "river-sqlite&")
}

func TestWriteDocs(t *testing.T) {
	root, page := t.TempDir(), "before\n"+beginMarker+"old\n"+endMarker+"after\n"
	read := func(name string) string { text, _ := os.ReadFile(filepath.Join(root, name)); return string(text) }
	require.NoError(t, os.MkdirAll(filepath.Join(root, "bench", "peers"), 0o700))
	require.NoError(t, os.MkdirAll(filepath.Join(root, "docs", "reference"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(root, "docs", "reference", "performance.md"), []byte(page), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(root, "README.md"), nil, 0o600))
	r := madeUpRun()
	r.Machine = "abacus, commit 0123abcd"
	r.System("rabbitmq").Version = "RabbitMQ 4"
	r.System("river-sqlite").Version = "sqlite 3, River 1"
	r.System("river-sqlite-jobs").Version = "sqlite 3, River 1"
	runs := results.Runs{r, madeUpSlowRun(), madeUpTargets(results.Queue)}
	require.ErrorContains(t, WriteDocs(root, runs), "README.md lacks the lines")

	require.NoError(t, os.WriteFile(filepath.Join(root, "README.md"), []byte(page), 0o600))
	require.NoError(t, WriteDocs(root, runs))
	require.Regexp(t, `^before\n<!--.*\n\n(\|.*\n)+\n<!--.*\nafter\n$`, read("README.md"))
	manual := read("docs/reference/performance.md")
	for _, want := range []string{
		"(../peers/throughput.svg)",
		"(../peers/throughput-slow-disk.svg)",
		"| **<bourse-amqp>** | 60,000 | 25.0 | 2.00 | 10.0 | 2.00 | 10.0 |",
		"| <rabbitmq> | <bourse-amqp> | confirm p50: 1.00 against 2.00 ms; delivery p50: 1.00 against 2.00 ms |",
		"are RabbitMQ 4, River 1, sqlite 3.",
		"| Machine | abacus |",
	} {
		require.Contains(t, manual, want)
	}
	for _, internal := range []string{"missed", "Target", "0123abcd", "W2", "W4", "jobs per F"} {
		require.Contains(t, Markdown(runs), internal)
		require.NotContains(t, manual, internal)
	}
	saved, err := results.Load(filepath.Join(root, ResultsFile))
	require.NoError(t, err)
	files, err := Docs(root, saved)
	require.NoError(t, err)
	for name, want := range files {
		require.Equal(t, want, read(name), name)
	}

	// A chart without results goes away.
	require.FileExists(t, filepath.Join(root, "docs", "peers", slowDiskChart))
	require.NoError(t, WriteDocs(root, runs[:1]))
	require.NoFileExists(t, filepath.Join(root, "docs", "peers", slowDiskChart))
	require.NotContains(t, read("docs/reference/performance.md"), slowDiskChart)

	another := madeUpSlowRun()
	another.Delays.Disk = results.Overlap
	require.ErrorContains(t, WriteDocs(root, append(runs, another)), "leave out")
	r.Systems[0].Failed = "lost a message"
	require.ErrorContains(t, WriteDocs(root, runs), "bourse-amqp has failed")
}

func TestARunOnManyQueuesOutdatesTheirEarlierFigures(t *testing.T) {
	first, later := madeUpRun(), madeUpRun()
	first.System("rabbitmq").Samples[results.Queues30] = []results.Sample{{Messages: 111, Seconds: 1}}
	later.Systems = later.Systems[:1]
	later.Systems[0].Samples = map[string][]results.Sample{results.Queues30: {{Messages: 222, Seconds: 1}}}
	before := headline(results.Runs{first})
	runs, err := results.Runs{first}.Merge(later)
	require.NoError(t, err)
	require.Contains(t, summary(runs), "| **<bourse-amqp>** | 222 |")
	require.NotContains(t, summary(runs), "| 111 |")
	require.Equal(t, before, headline(runs))
}

func TestARunOfDeadLettersAddsItsTable(t *testing.T) {
	later := madeUpRun()
	later.Systems = later.Systems[:1]
	later.Systems[0].Samples = map[string][]results.Sample{results.Dead: {{Messages: 222, Seconds: 1}}}
	runs, err := results.Runs{madeUpRun()}.Merge(later)
	require.NoError(t, err)
	require.Regexp(t, `(?s)### Rejected messages.*\| 222 \|`, summary(runs))
}

func TestARunOfTheClustersLatenciesOutdatesOnlyThese(t *testing.T) {
	withCluster := func(r *results.Run, p50 float64) *results.Run {
		cluster := madeUp("nats3", results.Peer, p50, 777)
		cluster.Nodes = 3
		r.Systems = append(r.Systems, cluster)
		return r
	}
	targets := withCluster(madeUpTargets(results.Queue), 0.111)
	runs := results.Runs{withCluster(madeUpRun(), 0.111), withCluster(madeUpSlowRun(), 0.111), targets}
	before := headline(runs)
	for _, earlier := range runs.General() {
		later := withCluster(&results.Run{Delays: earlier.Delays}, 0.222)
		delete(later.Systems[0].Samples, results.W2)
		delete(later.Systems[0].Samples, results.Backlog)
		var err error
		runs, err = runs.Merge(later)
		require.NoError(t, err)
	}
	require.NoError(t, checkPublishable(runs))
	text := summary(runs)
	require.Regexp(t, `(?s)### Latency, clusters\n.*<nats3> \| 222 .*### Latency, clusters, slow disk\n.*<nats3> \| 222 `, text)
	require.NotContains(t, text, "| 111 |")
	require.Contains(t, text, "| <nats3> | 777 | 1,930 | – | – | – | – |")
	require.Contains(t, text, "| **<bourse-amqp>** | 60,000 | 25.0 | 2.00 |")
	require.NotEmpty(t, targets.System("nats3").Samples[results.W4])
	require.Equal(t, before, headline(runs))
}
