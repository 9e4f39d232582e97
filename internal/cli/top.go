package cli

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"runtime"
	"time"
)

// redraws reports whether out is a terminal that understands the escape sequences that clear the screen.
func redraws(out io.Writer) bool {
	return isTerminal(out) && os.Getenv("TERM") != "dumb" && (runtime.GOOS != "windows" || os.Getenv("WT_SESSION") != "")
}

var topCommand = Command{
	Name: "top",
	Args: "[options] DIR",
	Does: "shows the largest queues and their throughput, continuously",
	Flags: []Flag{
		{Name: "every", Arg: "TIME", Default: 2 * time.Second, Usage: "refresh interval; at least 100ms"},
		{Name: "n", Arg: "N", Default: 15, Usage: "how many queues"},
		{Name: "sort", Arg: "BY", Default: "messages",
			Usage: "messages (default), name, ready, unacked, delayed, retrying, suspended, bytes, consumers, oldest, lag, problems, " +
				"or a rate: published, delivered, acked, failed, dead"},
		{Name: "count", Arg: "N", Default: 0, Usage: "exit after N refreshes; default: run until interrupted"},
	},
	More:   "Rates cover the last five seconds. With -json each refresh is one line. On a closed directory it prints once and exits.\n",
	target: targetAPI,
	run:    top,
}

func top(c *call) error {
	every := option[time.Duration](c, "every")
	n := option[int](c, "n")
	order := option[string](c, "sort")
	count := option[int](c, "count")
	if err := c.target(0, 0); err != nil {
		return err
	}
	if err := firstError(checkRange("every", every, 100*time.Millisecond, 24*time.Hour), checkRange("n", n, 1, allQueues),
		checkRange("count", count, 0, 1e9)); err != nil {
		return err
	}
	return c.reading(func(api *apiClient) error {
		shown := 0
		return c.follow(every, func() (bool, error) {
			p, err := api.overview(order, n)
			if err != nil {
				return false, err
			}
			shown++
			more := !api.offline && shown != count // a closed directory does not change, and staying would lock its program out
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

func (p brokerOverview) draw(screen *bytes.Buffer) {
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
		add(q, shortened(quoteName(q.Name), 40), q.Ready, q.Unacked, q.Delayed, q.Consumers, rate(q.Rates.Published), rate(q.Rates.Acked),
			rate(q.Rates.Failed), q.oldest(), q.problems())
	}
	_ = t.flush() // writing to a buffer cannot fail
}
