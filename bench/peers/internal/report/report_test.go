package report

// Goal: the report matches the results. Method: fake results with round numbers.

import (
	"encoding/xml"
	"os"
	"path/filepath"
	"strings"
	"testing"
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
	return &results.Run{Machine: "abacus", Rounds: 3, Seconds: 1, Backlog: 1000, Limit: 2, Systems: []results.System{
		madeUp("bourse-amqp", results.Bourse, 0.002, 40_000, 90_000, 60_000),
		madeUp("rabbitmq", results.Peer, 0.001, 10_000, 30_000, 12_000),
		madeUp("bourse-jobs", results.Bourse, 0.002, 100_000),
		madeUp("river-sqlite", results.Peer, 0.0019, 2000),
		madeUp("river-sqlite-jobs", results.Peer, 0.002, 1000),
		{About: results.About{Name: "asynq", Title: "asynq"}, Skipped: "a | b\nc"},
	}}
}

func TestMarkdown(t *testing.T) {
	text := Markdown(madeUpRun())
	for _, want := range []string{
		"| **<bourse-amqp>** | – | 60,000 | 40,000 to 90,000 | – | 25.0 | 8.33 |",
		"| <rabbitmq> | 500 | 250 | 100 | 100 | 3.00 | 4,190 |",
		// The median of the ratios is 4, where the ratio of the medians would be 5.
		"| AMQP: W2 ÷ RabbitMQ | 4.00 | 3.00 to 5.00 | at least 3: met |",
		"| AMQP: server CPU per message ÷ RabbitMQ | 0.250 | 0.200 to 0.333 | at most 0.2: missed |",
		"(<river-sqlite>); not measured: asynq | 50.0 | 50.0 to 50.0 | at least 75: missed |",
		"| <rabbitmq> | <bourse-amqp> | W4 p50: 1.00 against 2.00 ms; W5 p50: 1.00 against 2.00 ms |",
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
	require.NoError(t, os.Mkdir(filepath.Join(root, "docs"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(root, "docs", "performance.md"), []byte(page), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(root, "bench", "README.md"), []byte(page), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(root, "README.md"), nil, 0o600))
	r := madeUpRun()
	r.Machine = "abacus, commit 0123abcd"
	require.ErrorContains(t, WriteDocs(root, r), "README.md lacks the lines")

	require.NoError(t, os.WriteFile(filepath.Join(root, "README.md"), []byte(page), 0o600))
	require.NoError(t, WriteDocs(root, r))
	require.Regexp(t, `^before\n<!--.*\n\n!\[.*\]\(docs/peers/throughput.svg\)\n\n<!--.*\nafter\n$`, read("README.md"))
	require.Contains(t, read("bench/README.md"), "(../docs/peers/memory.svg)")
	require.Contains(t, read("docs/performance.md"), "(peers/throughput.svg)")
	require.Contains(t, read("docs/performance.md"), "| **<bourse-amqp>** | – | 60,000 | 25.0 | 2.00 | 10.0 | 2.00 | 10.0 |")
	for _, forContributors := range []string{"missed", "0123abcd", "W2"} {
		require.Contains(t, read("bench/README.md"), forContributors)
		require.NotContains(t, read("docs/performance.md"), forContributors)
	}
	saved, err := results.Load(filepath.Join(root, ResultsFile))
	require.NoError(t, err)
	files, err := Docs(root, saved)
	require.NoError(t, err)
	for name, want := range files {
		require.Equal(t, want, read(name), name)
	}

	// A chart without results goes away.
	for _, s := range r.Systems {
		delete(s.Samples, results.Backlog)
	}
	require.NoError(t, WriteDocs(root, r))
	require.NoFileExists(t, filepath.Join(root, "docs", "peers", "memory.svg"))
	require.NotContains(t, read("bench/README.md"), "memory.svg")

	r.Systems[0].Failed = "lost a message"
	require.ErrorContains(t, WriteDocs(root, r), "bourse-amqp has failed")
}
