// Package report turns results into Markdown tables and SVG charts, and writes them into the documentation. The same results always give
// the same bytes.
//
// # Files
//
//   - markdown.go, wins.go: the full report, which the command prints; where a peer wins
//   - method.go: the table that says how a run was made
//   - waits.go: the table of the figures in units of one fsync
//   - summary.go, headline.go: the shorter tables of the manual; that of the README
//   - outbox.go, transient.go: the comparison of the outbox with River; that of transient messages with durable ones
//   - format.go: numbers, tables and paragraphs
//   - progress.go: the lines that a run prints
//   - charts.go, svg.go: the charts; their canvas, colours and scales
//   - docs.go: the generated parts of the repository
package report
