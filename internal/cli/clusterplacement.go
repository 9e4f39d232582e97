package cli

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// clusterMove is an element of the moves in GET /cluster.
type clusterMove struct {
	Group, From, To, Reason, Text string
	Since                         time.Time
}

// placeReplicas runs bourse cluster rebalance or bourse cluster moves.
func (c *call) placeReplicas() error {
	for _, flag := range []string{"probe", "wait"} {
		if c.given(flag) {
			return fmt.Errorf("-%s does not go with %s", flag, c.args[0])
		}
	}
	rebalances, least := c.args[0] == "rebalance", 1
	if rebalances {
		least = 2
	}
	if err := c.operands(least, 2); err != nil {
		return err
	}
	if !rebalances && len(c.args) == 2 && c.args[1] != "pause" && c.args[1] != "resume" {
		return fmt.Errorf("moves is followed by %q, want pause, resume or nothing", c.args[1])
	}
	return c.within(0, func(api *apiClient) error {
		var v clusterView
		switch err := api.getKnown("/cluster", nil, "clustered", &v); {
		case err != nil:
			return err
		case !v.Clustered:
			return errors.New("this broker is a single process, not a member of a cluster")
		case len(c.args) == 1:
			return c.printMoves(v)
		}
		v, err := c.awaitMajority(api, v)
		switch {
		case err != nil:
			return err
		case rebalances:
			return c.rebalance(api, v)
		}
		return v.explain(c.pauseMoves(api, c.args[1]))
	})
}

func (c *call) rebalance(api *apiClient, v clusterView) error {
	n, err := strconv.Atoi(c.args[1])
	if err != nil {
		return fmt.Errorf("the number of replicas is %q, want 1, 3 or 5", c.args[1])
	}
	if err := api.call(http.MethodPost, "/cluster/rebalance", nil, fmt.Appendf(nil, `{"replicas":%d}`, n), nil); err != nil {
		return v.explain(err)
	}
	next := "bourse cluster moves shows the progress"
	if v.MovesPaused {
		next = "nothing moves until bourse cluster moves resume"
	}
	return c.report(map[string]int{"replicas": n}, "queues have %s by default; %s", counted(n, "replica"), next)
}

func (c *call) pauseMoves(api *apiClient, verb string) error {
	if err := api.call(http.MethodPost, "/cluster/moves/"+verb, nil, nil, nil); err != nil {
		return err
	}
	text := "moves are resumed"
	if verb == "pause" {
		text = "moves are paused; running moves are completed, and lost replicas are not rebuilt"
	}
	return c.report(map[string]bool{"moves_paused": verb == "pause"}, "%s", text)
}

func (c *call) printMoves(v clusterView) error {
	if c.json {
		return c.printJSON(map[string]any{
			"replicas": v.Replicas, "moves_paused": v.MovesPaused, "moves": append([]withJSON[clusterMove]{}, v.Moves...),
		})
	}
	if err := c.printLine("%s", v.replicasLine()); err != nil || len(v.Moves) == 0 {
		return err
	}
	err := c.printLine("")
	t := newTable(c.out, "group", "from", "to", "reason", "since", "details")
	for _, row := range v.Moves {
		m, since := row.v, "-"
		if !m.Since.IsZero() {
			since = m.Since.Local().Format(time.DateTime)
		}
		t.row(m.Group, cmp.Or(v.nameOf(m.From), "-"), cmp.Or(v.nameOf(m.To), "-"), m.Reason, since, m.Text)
	}
	return firstError(err, t.flush())
}

// placed reports whether each queue is stored on some of the nodes only.
func (v clusterView) placed() bool { return v.Replicas > 0 }

func (v clusterView) replicasLine() string {
	if !v.placed() {
		return "every member stores every queue; see bourse cluster rebalance"
	}
	line := fmt.Sprintf("%s by default; %s running", counted(v.Replicas, "replica"), counted(len(v.Moves), "move"))
	if v.MovesPaused {
		line += "; moves are paused, so lost replicas are not rebuilt"
	}
	return line
}

// maxStoppedNames limits the number of queues that stoppedLine names.
const maxStoppedNames = 50

func (v clusterView) stoppedLine() string {
	var names []string
	for _, name := range v.Stopped[:min(len(v.Stopped), maxStoppedNames)] {
		names = append(names, quoteName(name))
	}
	if more := len(v.Stopped) - maxStoppedNames; more > 0 {
		names = append(names, fmt.Sprintf("and %d more, which -json lists", more))
	}
	return fmt.Sprintf("%s stopped: %s", counted(len(v.Stopped), "queue"), strings.Join(names, ", "))
}
