package report

import "github.com/boursemq/bourse/bench/peers/internal/results"

// headlineRows are the rows of the README's table. Each shows the best of its systems, so that no peer appears in a slow set-up.
var headlineRows = []struct {
	title   string
	systems []string
}{
	{"**bourse**, `PublishAsync` and `Subscribe`", []string{"bourse"}},
	{"**bourse**, `Enqueue` and `Work`, 64 goroutines each", []string{"bourse-jobs"}},
	{"**bourse** as a server, over AMQP", []string{"bourse-amqp"}},
	{"RabbitMQ", []string{"rabbitmq", "rabbitmq3"}},
	{"NATS JetStream, without fsync", []string{"nats", "nats3"}},
	{"NATS JetStream, with fsync", []string{"nats-fsync", "nats3-fsync"}},
	{"River", []string{"river-sqlite", "river-sqlite-jobs", "river-postgres", "river-postgres-jobs"}},
	{"asynq", []string{"asynq"}},
}

// headline returns the README's table of end-to-end throughput, with a column for each disk.
func headline(runs results.Runs) string {
	header := []string{"System"}
	for _, r := range runs.General() {
		disk := "Fast disk"
		if r.Delays.Fsync > 0 {
			disk = milliseconds(r.Delays.Fsync) + " added to each fsync"
		}
		header = append(header, disk)
	}
	var rows [][]string
	for _, row := range headlineRows {
		cells := []string{row.title}
		for _, r := range runs.General() {
			cells = append(cells, bestThroughput(r, row.systems))
		}
		rows = append(rows, cells)
	}
	var p page
	p.table(rows, header...)
	return p.String()
}

// bestThroughput returns the cell for the fastest of the systems.
func bestThroughput(r *results.Run, systems []string) string {
	var best *results.System
	for _, name := range systems {
		if s := r.System(name); s.Median(results.W2, results.Rate) > best.Median(results.W2, results.Rate) {
			best = s
		}
	}
	cell := number(best.Median(results.W2, results.Rate))
	if best != nil && best.Rerun != nil {
		cell += " (in a separate run)"
	}
	return cell
}
