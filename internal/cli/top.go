package cli

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net/url"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse"
)

type rates struct{ Published, Delivered, Acked, Failed, Dead float64 }

type queueRow struct {
	Name                                                string
	Ready, Unacked, Delayed, Dying, Messages, Consumers int64
	Bytes                                               int64
	Oldest                                              float64 `json:"oldest_ms"`
	Paused, Stale                                       bool
	Problems, Nodes                                     []string
	Rates                                               rates
	Totals                                              struct{ Published, Acked, Dead uint64 }
}

// picture holds the data that bourse stats and bourse top show.
type picture struct {
	Overview kept[struct {
		Now               time.Time
		Queues, Consumers int
		Messages          struct{ Ready, Unacked, Delayed int64 }
		DeadLetters       int64 `json:"dead_letters"`
		Problems          []struct{ Kind, Severity, Text, Reporter string }
		Memory            struct{ Used, Limit int64 }
		Disk              struct{ Bytes int64 }
		Rates             rates
	}] `json:"overview"`
	Queues    []kept[queueRow] `json:"queues"`
	Schedules []kept[struct {
		Name, Next                 string
		Fired, Skipped, Unroutable uint64
		NoRoute                    string `json:"no_route"`
	}] `json:"schedules,omitzero"`
}

// queues returns up to limit queues, sorted by order.
func (api *client) queues(order string, limit int) (all []kept[queueRow], err error) {
	for all = []kept[queueRow]{}; len(all) < limit; {
		var page struct {
			Total  int
			Queues []kept[queueRow]
		}
		query := url.Values{"sort": {order}, "offset": {strconv.Itoa(len(all))}, "limit": {strconv.Itoa(min(limit-len(all), 10_000))}}
		if err := api.getKnown("/queues", query, "queues", &page); err != nil {
			return nil, err
		}
		all = append(all, page.Queues...)
		if len(page.Queues) == 0 || len(all) >= page.Total {
			break
		}
	}
	return all, nil
}

const allQueues = bourse.MaxQueues + 1 // with ParkingQueue

func (api *client) picture(order string, limit int) (p picture, err error) {
	err = api.getKnown("/overview", nil, "problems", &p.Overview)
	if err == nil {
		p.Queues, err = api.queues(order, limit)
	}
	return p, err
}

func (p picture) head(out io.Writer, mostProblems int) error {
	o, lines := p.Overview.v, printer{out: out}
	lines.line("%s, %s; %d ready, %d unacked, %d delayed, %s; memory %s of %s, disk %s", counted(o.Queues, "queue"),
		counted(o.Consumers, "consumer"), o.Messages.Ready, o.Messages.Unacked, o.Messages.Delayed, counted(o.DeadLetters, "dead letter"),
		amount(o.Memory.Used), amount(o.Memory.Limit), amount(o.Disk.Bytes))
	for _, problem := range o.Problems[:min(len(o.Problems), mostProblems)] {
		if problem.Reporter != "" { // the text of a cluster problem does not include its kind
			problem.Text = problem.Kind + ": " + problem.Text
		}
		lines.line("%s", harmless(problem.Severity+": "+problem.Text))
	}
	lines.line("")
	return lines.err
}

func (q queueRow) oldest() string {
	if q.Ready == 0 {
		return "-"
	}
	return age(q.Oldest)
}

func (q queueRow) problems() string {
	if q.Stale {
		q.Problems = append(slices.Clip(q.Problems), "stale")
	}
	return cmp.Or(strings.Join(q.Problems, ","), "-")
}

// queueTable starts a table of the queues, and returns a function that adds a row. If queues are stored on only some of the nodes, a column
// lists those nodes. It comes last, because scripts rely on the positions of the others.
func (p picture) queueTable(out io.Writer, heads ...any) (table, func(q queueRow, cells ...any)) {
	placed := slices.ContainsFunc(p.Queues, func(q kept[queueRow]) bool { return len(q.v.Nodes) > 0 })
	if placed {
		heads = append(heads, "nodes")
	}
	t := newTable(out, heads...)
	return t, func(q queueRow, cells ...any) {
		if placed {
			cells = append(cells, cmp.Or(strings.Join(q.Nodes, ","), "all"))
		}
		t.row(cells...)
	}
}

// overview runs bourse stats with -at or -json.
func overview(c *call) error {
	if err := c.target(0, 0); err != nil {
		return err
	}
	return c.reading(func(api *client) error {
		p, err := api.picture("name", allQueues)
		if err == nil {
			err = api.get("/schedules", nil, &struct{ Schedules any }{&p.Schedules})
		}
		if err != nil {
			return err
		}
		if c.json {
			return c.printJSON(p)
		}
		err = p.head(c.out, 100)
		t, add := p.queueTable(c.out, "queue", "ready", "unacked", "delayed", "dying", "size", "consumers", "oldest", "enqueued", "acked",
			"dead", "problems")
		for _, row := range p.Queues {
			q := row.v
			add(q, plain(q.Name), q.Ready, q.Unacked, q.Delayed, q.Dying, amount(q.Bytes), q.Consumers, q.oldest(), q.Totals.Published,
				q.Totals.Acked, q.Totals.Dead, q.problems())
		}
		err = first(err, t.flush())
		for _, s := range p.Schedules {
			err = first(err, c.say("%s", scheduleLine(cmp.Or(s.v.Next, "never"), bourse.ScheduleStats{
				Name: s.v.Name, Fired: s.v.Fired, Skipped: s.v.Skipped, Unroutable: s.v.Unroutable, NoRoute: s.v.NoRoute,
			})))
		}
		return err
	})
}

const topHelp = `  -every TIME  refresh interval; default 2s, at least 100ms
  -n N         how many queues; default 15
  -sort BY     messages (default), name, ready, unacked, delayed, bytes, consumers, oldest, problems, or a rate: published,
               delivered, acked, failed, dead
  -count N     exit after N refreshes; default: run until interrupted

Rates cover the last five seconds. With -json each refresh is one line. On a closed directory it prints once and exits.
`

// redraws reports whether out is a terminal that understands the escape sequences that clear the screen.
func redraws(out io.Writer) bool {
	return isTerminal(out) && os.Getenv("TERM") != "dumb" && (runtime.GOOS != "windows" || os.Getenv("WT_SESSION") != "")
}

func top(c *call) error {
	every, n := c.flags.Duration("every", 2*time.Second, ""), c.flags.Int("n", 15, "")
	order, count := c.flags.String("sort", "messages", ""), c.flags.Int("count", 0, "")
	if err := c.target(0, 0); err != nil {
		return err
	}
	if err := first(within("every", *every, 100*time.Millisecond, 24*time.Hour), within("n", *n, 1, allQueues),
		within("count", *count, 0, 1e9)); err != nil {
		return err
	}
	return c.reading(func(api *client) error {
		shown := 0
		return c.follow(*every, func() (bool, error) {
			p, err := api.picture(*order, *n)
			if err != nil {
				return false, err
			}
			shown++
			more := !api.offline && shown != *count // a closed directory does not change, and staying would lock its program out
			if c.json {
				return more, c.printJSON(p)
			}
			var screen bytes.Buffer
			if !api.offline && redraws(c.out) {
				screen.WriteString("\x1b[H\x1b[J")
			} else if shown > 1 {
				screen.WriteString("\n")
			}
			p.draw(&screen)
			_, err = c.out.Write(screen.Bytes())
			return more, err
		})
	})
}

func (p picture) draw(screen *bytes.Buffer) {
	rate := func(x float64) string {
		if x > 0 && x < 10 {
			return fmt.Sprintf("%.1f", x)
		}
		return fmt.Sprintf("%.0f", x)
	}
	o := p.Overview.v
	fmt.Fprintf(screen, "%s  per second: %s in, %s acked, %s failed, %s dead\n", o.Now.Local().Format(time.TimeOnly),
		rate(o.Rates.Published), rate(o.Rates.Acked), rate(o.Rates.Failed), rate(o.Rates.Dead))
	_ = p.head(screen, 4) // writing to a buffer cannot fail
	t, add := p.queueTable(screen, "queue", "ready", "unacked", "delayed", "consumers", "in/s", "acked/s", "failed/s", "oldest",
		"problems")
	for _, row := range p.Queues {
		q := row.v
		add(q, shortened(plain(q.Name), 40), q.Ready, q.Unacked, q.Delayed, q.Consumers, rate(q.Rates.Published), rate(q.Rates.Acked),
			rate(q.Rates.Failed), q.oldest(), q.problems())
	}
	_ = t.flush() // writing to a buffer cannot fail
}
