package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"

	"github.com/boursemq/bourse"
)

var statsCommand = Command{
	Name:   "stats",
	Args:   "DIR",
	Does:   "prints statistics for queues, schedules, disk and memory",
	More:   "With -at it also shows consumers, the age of the oldest message, and problems.\n",
	target: targetAPI,
	run:    statsFromAPI,
	direct: onEachVHost(statsOfDir),
}

func statsOfDir(ctx context.Context, dir string, out io.Writer) (int, error) {
	return useReadOnly(ctx, dir, func(ctx context.Context, b *bourse.Broker) (int, error) { return stats(ctx, b, dir, out) })
}

// stats prints a table of the queues, and the size of the broker's directory.
func stats(ctx context.Context, b *bourse.Broker, dir string, out io.Writer) (int, error) {
	all, err := statsOf(ctx, b)
	if err != nil {
		return exitError, err
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	heads := "queue\tready\tdelayed\tdying\tbytes\tenqueued\tacked\tdead\t"
	suspended := slices.ContainsFunc(all.Queues, func(q bourse.QueueStats) bool { return q.Suspended > 0 })
	if suspended {
		heads += "suspended\t"
	}
	retrying := slices.ContainsFunc(all.Queues, func(q bourse.QueueStats) bool { return q.Retrying > 0 })
	if retrying {
		heads += "retrying\t"
	}
	_, _ = fmt.Fprintln(w, heads) // Flush returns the error
	for _, q := range all.Queues {
		_, _ = fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t",
			quoteName(q.Name), q.Ready, q.Delayed, q.Dying, q.Bytes, q.Enqueued, q.Acked, q.Dead)
		if suspended {
			_, _ = fmt.Fprintf(w, "%d\t", q.Suspended)
		}
		if retrying {
			_, _ = fmt.Fprintf(w, "%d\t", q.Retrying)
		}
		_, _ = fmt.Fprintln(w)
	}
	if err := w.Flush(); err != nil {
		return exitError, err
	}
	size, files, err := diskUsage(dir)
	if err != nil {
		return exitError, err
	}
	_, err = fmt.Fprintf(out, "%d bytes on disk in %d files, %d bytes of memory for messages and ids\n",
		size, files, all.Memory.Waiting+all.Memory.IDs)
	if err != nil {
		return exitError, err
	}
	for _, s := range all.Schedules {
		next := s.Next.String()
		if s.Next.IsZero() {
			next = "never"
		}
		if _, err := fmt.Fprintln(out, scheduleLine(next, s)); err != nil {
			return exitError, err
		}
	}
	return exitOK, nil
}

// scheduleLine describes a schedule whose next run is at next.
func scheduleLine(next string, s bourse.ScheduleStats) string {
	state := "next " + next
	if s.Paused {
		state = "paused"
	}
	line := fmt.Sprintf("schedule %s: %s, fired %d, skipped %d", quoteName(s.Name), state, s.Fired, s.Skipped)
	if s.Unroutable > 0 {
		line += fmt.Sprintf(", dropped %d", s.Unroutable)
	}
	if s.NoRoute != "" {
		line += "; reaches no queue: " + s.NoRoute
	}
	return line
}

// statsFromAPI runs bourse stats with -at or -json.
func statsFromAPI(c *call) error {
	if err := c.target(0, 0); err != nil {
		return err
	}
	return c.reading(func(api *apiClient) error {
		p, err := api.overview("name", allQueues)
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
			add(q, quoteName(q.Name), q.Ready, q.Unacked, q.Delayed, q.Dying, formatBytes(q.Bytes), q.Consumers, q.oldest(),
				q.Totals.Published, q.Totals.Acked, q.Totals.Dead, q.problems())
		}
		err = firstError(err, t.flush())
		for _, s := range p.Schedules {
			err = firstError(err, c.printLine("%s", scheduleLine(cmp.Or(s.v.Next, "never"), bourse.ScheduleStats{
				Name: s.v.Name, Fired: s.v.Fired, Skipped: s.v.Skipped, Unroutable: s.v.Unroutable, NoRoute: s.v.NoRoute,
				Paused: s.v.Paused,
			})))
		}
		return err
	})
}
