package cli

import (
	"cmp"
	"fmt"
	"io"
	"net/url"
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
	Suspended, Retrying, Bytes                          int64
	Oldest                                              float64 `json:"oldest_ms"`
	Paused, Stale                                       bool
	Groups                                              int
	PausedGroups                                        int   `json:"paused_groups"`
	PausedReady                                         int64 `json:"paused_ready"`
	Problems, Nodes                                     []string
	NodeNames                                           []string `json:"node_names"`
	Rates                                               rates
	Totals                                              struct{ Published, Acked, Dead uint64 }
}

// brokerOverview holds the data that bourse stats and bourse top show.
type brokerOverview struct {
	Overview withJSON[struct {
		Now               time.Time
		Queues, Consumers int
		Messages          messageCounts
		DeadLetters       int64 `json:"dead_letters"`
		Problems          []struct{ Kind, Severity, Text, Reporter string }
		Memory            struct{ Used, Limit int64 }
		Disk              struct{ Bytes int64 }
		Cluster           *overviewCluster // nil for a single process
		Rates             rates
		VHosts            []struct{ Name, URL string }
		Offsite           *overviewOffsite // nil without a bucket
	}] `json:"overview"`
	Queues    []withJSON[queueRow] `json:"queues"`
	Schedules []withJSON[struct {
		Name, Next                 string
		Fired, Skipped, Unroutable uint64
		NoRoute                    string `json:"no_route"`
		Paused                     bool
	}] `json:"schedules,omitzero"`
}

type messageCounts struct {
	Ready, Unacked, Delayed, Retrying, Suspended int64
	Waiting                                      int64 // Ready without dead letters
}

type overviewOffsite struct {
	State string
	Wait  bool
	Lag   float64 `json:"lag_ms"`
}

func (o *overviewOffsite) String() string {
	text := fmt.Sprintf("bucket: %s, lag %s", escapeText(o.State), formatAge(o.Lag))
	if o.Wait {
		text += "; confirms wait for their upload"
	}
	return text
}

// overviewCluster is the part of the overview that tells which node has answered.
type overviewCluster struct {
	Node    string
	Members []clusterMember
}

// queues returns up to limit queues, sorted by order.
func (api *apiClient) queues(order string, limit int) (all []withJSON[queueRow], err error) {
	for all = []withJSON[queueRow]{}; len(all) < limit; {
		var page struct {
			Total  int
			Queues []withJSON[queueRow]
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

func (api *apiClient) overview(order string, limit int) (p brokerOverview, err error) {
	err = api.getKnown("/overview", nil, "problems", &p.Overview)
	if err == nil {
		p.Queues, err = api.queues(order, limit)
	}
	return p, err
}

func (p brokerOverview) head(out io.Writer, mostProblems int) error {
	o, lines := p.Overview.v, printer{out: out}
	var parts []string
	if o.Messages.Retrying > 0 {
		parts = append(parts, fmt.Sprintf("%d retrying", o.Messages.Retrying))
	}
	if o.Messages.Suspended > 0 {
		parts = append(parts, fmt.Sprintf("%d suspended", o.Messages.Suspended))
	}
	var ofDelayed string
	if len(parts) > 0 {
		ofDelayed = " (" + strings.Join(parts, ", ") + ")"
	}
	lines.line("%s, %s; %d ready, %d unacked, %d delayed%s, %s; memory %s of %s%s", counted(o.Queues, "queue"),
		counted(o.Consumers, "consumer"), o.Messages.Waiting, o.Messages.Unacked, o.Messages.Delayed, ofDelayed,
		counted(o.DeadLetters, "dead letter"), formatBytes(o.Memory.Used), formatBytes(o.Memory.Limit), p.disk())
	if o.Offsite != nil {
		lines.line("%v", o.Offsite)
	}
	for _, problem := range o.Problems[:min(len(o.Problems), mostProblems)] {
		if problem.Reporter != "" { // the text of a cluster problem does not include its kind
			problem.Text = problem.Kind + ": " + problem.Text
		}
		lines.line("%s", escapeText(problem.Severity+": "+problem.Text))
	}
	for _, v := range o.VHosts {
		if v.URL != "" {
			lines.line("not included: the virtual host %s, whose API is at the relative URL %s", quoteName(v.Name), escapeText(v.URL))
		}
	}
	lines.line("")
	return lines.err
}

// disk returns the end of the first line. A node of a cluster does not report the size of its log, so its free space is shown instead, or
// nothing if that is unknown too.
func (p brokerOverview) disk() string {
	o := p.Overview.v
	if o.Cluster == nil {
		return ", disk " + formatBytes(o.Disk.Bytes)
	}
	for _, m := range o.Cluster.Members {
		if m.Node == o.Cluster.Node && m.DiskFree != nil {
			return fmt.Sprintf(", disk %s free on node %s", formatBytes(*m.DiskFree), escapeText(m.name()))
		}
	}
	return ""
}

func (q queueRow) oldest() string {
	if q.Ready == q.PausedReady {
		return "-"
	}
	return formatAge(q.Oldest)
}

func (q queueRow) problems() string {
	if q.Stale {
		q.Problems = append(slices.Clip(q.Problems), "stale")
	}
	return cmp.Or(strings.Join(q.Problems, ","), "-")
}

// queueTable starts a table of the queues, and returns a function that adds a row. If queues are stored on only some of the nodes, a column
// lists those nodes, and others count suspended and retrying jobs if there are any. These come last, because scripts rely on the positions
// of the others.
func (p brokerOverview) queueTable(out io.Writer, heads ...any) (table, func(q queueRow, cells ...any)) {
	placed := slices.ContainsFunc(p.Queues, func(q withJSON[queueRow]) bool { return len(q.v.Nodes) > 0 })
	if placed {
		heads = append(heads, "nodes")
	}
	suspended := slices.ContainsFunc(p.Queues, func(q withJSON[queueRow]) bool { return q.v.Suspended > 0 })
	if suspended {
		heads = append(heads, "suspended")
	}
	retrying := slices.ContainsFunc(p.Queues, func(q withJSON[queueRow]) bool { return q.v.Retrying > 0 })
	if retrying {
		heads = append(heads, "retrying")
	}
	t := newTable(out, heads...)
	return t, func(q queueRow, cells ...any) {
		if placed {
			cells = append(cells, cmp.Or(strings.Join(q.NodeNames, ","), strings.Join(q.Nodes, ","), "all"))
		}
		if suspended {
			cells = append(cells, q.Suspended)
		}
		if retrying {
			cells = append(cells, q.Retrying)
		}
		t.row(cells...)
	}
}
