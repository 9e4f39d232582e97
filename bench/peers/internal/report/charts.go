package report

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/boursemq/bourse/bench/peers/internal/results"
)

// The file names of the charts.
const (
	throughputChart = "throughput.svg"
	slowDiskChart   = "throughput-slow-disk.svg"
	cpuChart        = "cpu.svg"
	confirmChart    = "confirm-latency.svg"
	deliveryChart   = "delivery-latency.svg"
	memoryChart     = "memory.svg"
)

const throughputAlt = "End-to-end throughput of bourse, RabbitMQ, NATS JetStream, River and asynq"

// The layout of the charts that have a row for each system.
const (
	plotLeft  = 390.0
	plotRight = 710.0
	plotTop   = 62.0
	rowHeight = 21.0
)

// charts returns the charts for which there are results, by file name. A run with delays has at most the chart of its throughput.
func charts(r *results.Run) map[string]string {
	all := map[string]string{}
	prefix := either(r.Scope() == results.ClusterLatencies, "clusters-", "")
	switch {
	case r.Targets || r.Delays.Hop > 0:
	case r.Delays.Fsync > 0:
		all[slowDiskChart] = drawThroughput(r, " with "+milliseconds(r.Delays.Fsync)+" added to each fsync")
	default:
		all[throughputChart] = drawThroughput(r, "")
		all[cpuChart] = drawCPU(r)
		all[prefix+confirmChart] = drawLatency(r, results.W4, "Publish to confirm, one message at a time")
		all[prefix+deliveryChart] = drawLatency(r, results.W5, "Publish to delivery, of the systems that kept up 1,000 messages per second")
		all[memoryChart] = drawMemory(r)
	}
	maps.DeleteFunc(all, func(_, svg string) bool { return svg == "" })
	return all
}

// leastPace is the throughput in W5 below which a system is left out of the chart, since its latency was measured at a different load.
const leastPace = 900

// ranking holds the systems that have a figure, grouped by their number of nodes, with the best of each group first.
type ranking [][]*results.System

func rank(r *results.Run, workload string, m results.Metric, higherWins bool) (groups ranking) {
	for _, s := range having(r, workload) {
		if s.Median(workload, m) == 0 || workload == results.W5 && s.Median(workload, results.Rate) < leastPace {
			continue
		}
		if len(groups) == 0 || groups[len(groups)-1][0].Nodes != s.Nodes {
			groups = append(groups, nil)
		}
		groups[len(groups)-1] = append(groups[len(groups)-1], s)
	}
	for _, group := range groups {
		slices.SortStableFunc(group, func(a, b *results.System) int {
			if higherWins {
				a, b = b, a
			}
			return cmp.Compare(a.Median(workload, m), b.Median(workload, m))
		})
	}
	return groups
}

// bottom returns the coordinate below the last row.
func (groups ranking) bottom() float64 {
	return plotTop + rowHeight*(float64(len(slices.Concat(groups...)))+1.5*float64(len(groups))+0.5)
}

// draw labels the groups and the rows, and calls row with the middle of each.
func (groups ranking) draw(c *canvas, row func(s *results.System, group []*results.System, y float64)) {
	y := plotTop
	for _, group := range groups {
		y += 1.5 * rowHeight
		c.text(16, y, "strong", either(group[0].Nodes == 1, "One node", "Three nodes on one machine"))
		for _, s := range group {
			y += rowHeight
			c.text(plotLeft-10, y+4, either(s.Role == results.Bourse, "end strong", "end"), s.Label())
			row(s, group, y)
		}
	}
}

func drawThroughput(r *results.Run, condition string) string {
	groups := rank(r, results.W2, results.Rate, true)
	if groups == nil {
		return ""
	}
	c := newCanvas("End-to-end throughput"+condition+", in messages per second",
		"Publish, consume and ack on one queue; 1 KiB bodies, fsynced before the confirm unless noted. Each group has its own scale.")
	groups.draw(c, func(s *results.System, group []*results.System, y float64) {
		rate := s.Median(results.W2, results.Rate)
		end := plotLeft + (plotRight-plotLeft)*rate/group[0].Median(results.W2, results.Rate)
		c.bar(plotLeft, end, y, string(s.Role), 1)
		c.text(end+8, y+4, "", number(rate)+either(s.Role == results.Floor, " (no broker)", ""))
	})
	return c.svg(groups.bottom() + 10)
}

func drawCPU(r *results.Run) string {
	groups := rank(r, results.W2, results.CPU, false)
	if groups == nil {
		return ""
	}
	c := newCanvas("CPU time per message, in microseconds",
		"Publish, consume and ack on one queue. Solid: the clients' process. Faint: the servers. Shorter is better.")
	most := 0.0
	for _, group := range groups {
		most = max(most, group[len(group)-1].Median(results.W2, results.CPU))
	}
	at := func(v float64) float64 { return plotLeft + (plotRight-plotLeft)*v/most }
	groups.draw(c, func(s *results.System, _ []*results.System, y float64) {
		all, server := s.Median(results.W2, results.CPU), s.Median(results.W2, results.ServerCPU)
		c.bar(plotLeft, at(all), y, string(s.Role), 0.5)
		c.bar(plotLeft, at(all-server), y, string(s.Role), 1)
		c.text(at(all)+8, y+4, "", number(all*micro)+either(server > 0, " (server "+number(server*micro)+")", ""))
	})
	return c.svg(groups.bottom() + 10)
}

func drawLatency(r *results.Run, workload, title string) string {
	groups := rank(r, workload, results.P50, false)
	if groups == nil {
		return ""
	}
	c := newCanvas(title,
		"Milliseconds on a logarithmic scale. Large dot: median. Ring: 99th percentile. Small dot: 99.9th. Left is better.")
	least, most := math.Inf(1), 0.0
	for _, s := range slices.Concat(groups...) {
		least, most = min(least, s.Median(workload, results.P50)), max(most, s.Median(workload, results.P999))
	}
	scale, bottom := newLogScale(least*milli, most*milli, plotLeft+10, plotRight-20), groups.bottom()
	for _, tick := range scale.ticks() {
		c.line("grid", 1, false, point{scale.at(tick), plotTop + rowHeight}, point{scale.at(tick), bottom})
		c.text(scale.at(tick), bottom+16, "middle soft", exact(tick))
	}
	column := func(i int) float64 { return plotRight + 44 + 55*float64(i) }
	for i, name := range []string{"p50", "p99", "p99.9"} {
		c.text(column(i), plotTop+1.5*rowHeight, "end soft", name)
	}
	groups.draw(c, func(s *results.System, _ []*results.System, y float64) {
		var dots []point
		for i, m := range []results.Metric{results.P50, results.P99, results.P999} {
			v := s.Median(workload, m) * milli
			dots = append(dots, point{scale.at(v), y})
			c.text(column(i), y+4, "end", number(v))
		}
		c.line(string(s.Role), 2, false, dots...)
		c.dot(dots[2], 2, string(s.Role), false)
		c.dot(dots[1], 4, string(s.Role), true)
		c.dot(dots[0], 5, string(s.Role), false)
	})
	return c.svg(bottom + 28)
}

func drawMemory(r *results.Run) string {
	const left, right, top, bottom, labels = 70.0, 600.0, 76.0, 436.0, 640.0
	points := func(s *results.System) []results.Point { return s.Samples[results.Backlog][0].Memory }
	last := func(s *results.System) results.Point { return points(s)[len(points(s))-1] }
	systems := slices.DeleteFunc(having(r, results.Backlog), func(s *results.System) bool {
		return len(points(s)) == 0 || slices.ContainsFunc(points(s), func(p results.Point) bool { return p.Bytes <= 0 })
	})
	if len(systems) == 0 {
		return ""
	}
	c := newCanvas("Memory against backlog",
		"MiB on a logarithmic scale. Dashed: three nodes together. A line ends where its time ran out.")
	least, most := math.Inf(1), 0.0
	for _, s := range systems {
		for _, p := range points(s) {
			least = min(least, float64(p.Bytes)*mib)
			most = max(most, float64(p.Bytes)*mib)
		}
	}
	scale := newLogScale(least, most, bottom, top)
	for _, tick := range scale.ticks() {
		c.line("grid", 1, false, point{left, scale.at(tick)}, point{right, scale.at(tick)})
		c.text(left-8, scale.at(tick)+4, "end soft", exact(tick))
	}
	for quarter := range 5 {
		c.text(left+(right-left)*float64(quarter)/4, bottom+20, "middle soft", count(r.Backlog*quarter/4))
	}
	c.text((left+right)/2, bottom+40, "middle soft", "messages of 1 KiB in the queue")

	// The legend is in the order of the lines' ends. bourse's lines share a colour, so its entries differ by their dots.
	slices.SortStableFunc(systems, func(a, b *results.System) int { return cmp.Compare(last(b).Bytes, last(a).Bytes) })
	peers := 0
	for i, s := range systems {
		colour, hollow := "bourse", s.Role == results.Bourse && s.Embedded
		if s.Role != results.Bourse {
			colour = fmt.Sprint("c", peers%7)
			peers++
		}
		var line []point
		for _, p := range points(s) {
			line = append(line, point{left + (right-left)*float64(p.Count)/float64(max(r.Backlog, 1)), scale.at(float64(p.Bytes) * mib)})
		}
		y := top + 36*float64(i)
		c.line(colour, 2, s.Nodes > 1, line...)
		c.dot(line[len(line)-1], 4, colour, hollow)
		c.line(colour, 2, s.Nodes > 1, point{labels - 24, y}, point{labels + 4, y})
		c.dot(point{labels + 4, y}, 4, colour, hollow)
		c.text(labels+16, y+4, either(s.Role == results.Bourse, "strong", ""), s.Label())
		c.text(labels+16, y+19, "soft", fmt.Sprintf("%s MiB at %s", number(float64(last(s).Bytes)*mib), count(last(s).Count)))
	}
	return c.svg(max(bottom+56, top+36*float64(len(systems))))
}
