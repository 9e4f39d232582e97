package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse/engine"
)

// clusterView is the answer of GET /cluster.
type clusterView struct {
	Clustered    bool
	Node, Leader string
	Leaderless   int
	Nodes        []struct {
		Node  string
		Leads int
	}
	Voters   int
	Members  []clusterMember
	Problems []struct{ Kind, Severity, Text string }
	Health   *struct {
		Ready       bool
		SafeToStop  bool   `json:"safe_to_stop"`
		WhyNotReady string `json:"why_not_ready"`
		WhyNotSafe  string `json:"why_not_safe"`
	}

	Replicas    int
	Moves       []withJSON[clusterMove]
	MovesPaused bool `json:"moves_paused"`
	Stopped     []string

	ReplicasNote string `json:"replicas_note"`
	MostReplicas int    `json:"most_replicas"`
}

// clusterMember is a member in the response of GET /cluster. A nil field is unknown.
type clusterMember struct {
	Node, Address, State string
	Name                 string
	Role, Change         string
	Stop                 string
	Stage                engine.MemberStage
	Demotable            bool
	LastContact          *float64 `json:"last_contact_ms"`
	Lag                  *int64
	DiskFree             *int64 `json:"disk_free"`
	DiskTotal            *int64 `json:"disk_total"`
	Features             []string
	Zone                 string
	Replicas             int
}

const (
	pollInterval = 250 * time.Millisecond // the interval at which -wait polls
	maxWait      = 1000 * time.Hour
)

var clusterCommand = Command{
	Name: "cluster",
	Args: "[remove|cancel-removal NODE | voters N | rebalance N | moves [pause|resume] | reserve-stop | revive QUEUE] " +
		"[options] -at ADDRESS",
	Does: "shows or changes the members and replicas of a cluster, or runs a probe",
	Flags: []Flag{
		{Name: "for", Arg: "TIME", Default: time.Minute, Usage: "for reserve-stop: how long the reservation lasts"},
		{Name: "replicas", Arg: "N", Default: 0, Usage: "for voters: also set the default number of replicas, as rebalance does"},
		{Name: "probe", Arg: "NAME", Default: "",
			Usage: "run one health probe: live, ready or safe-to-stop. -at may then also be a server that has admin.Health at " +
				"ADDRESS/health/, which needs no credentials; live and safe-to-stop need an HTTP address"},
		{Name: "wait", Arg: "TIME", Default: time.Duration(0),
			Usage: "retry until the check succeeds, for at most this long; for a preStop hook or a rolling restart. It limits the whole" +
				" command, which otherwise ends within -timeout. Without it, remove waits for as long as the cluster is available"},
		{Name: "no-wait", Default: false, Usage: "for remove: return as soon as the request is durable"},
		{Name: "yes", Default: false,
			Usage: "for remove and voters: on a terminal, do not pause after a warning that the cluster will survive no failure"},
	},
	More: `  remove NODE  remove the member with this name, id or address, running or not, and show the progress until it is done
  cancel-removal NODE
               keep a member that waits to be removed
  voters N     set how many members vote: 1, 3, 5 or 7; spares are promoted, or voters become spares
  rebalance N  store each queue on N nodes by default: 1, 3 or 5. A cluster in which every member stores every queue
               cannot return to that placement
  moves        list the replicas that are being moved; moves pause lets no further move start, until moves resume
  revive QUEUE continue a stopped queue from its surviving replica. It reports what may be lost, and asks unless -yes is given
  reserve-stop wait until this node may stop, and keep other nodes that a majority needs from stopping too; for a
               preStop hook. The exit status is that of a probe

The exit status is 0 if all members are up and there is neither a problem nor a change of members, or if the probe passes.
It is 1 if not, if a probe gets no response, and if remove ends before the member is removed. It is 2 for any
other error, such as a change that is refused.
`,
	target: targetAPI,
	run:    cluster,
}

// cluster shows or changes the members and replicas of a cluster, or runs a probe.
func cluster(c *call) error {
	probe := option[string](c, "probe")
	wait := option[time.Duration](c, "wait")
	noWait := option[bool](c, "no-wait")
	lasts := option[time.Duration](c, "for")
	replicas := option[int](c, "replicas")
	yes := option[bool](c, "yes")
	if err := checkRange("wait", wait, 0, maxWait); err != nil {
		return err
	}
	if !c.given("at") {
		return errors.New("name a running program with -at; see bourse help cluster")
	}
	if err := firstError(c.onlyFor("for", "reserve-stop"), c.onlyFor("replicas", "voters")); err != nil {
		return err
	}
	if c.given("no-wait") && (len(c.args) == 0 || c.args[0] != "remove") {
		return errors.New("-no-wait is for bourse cluster remove")
	}
	if len(c.args) > 0 && c.args[0] == "revive" {
		return c.revive(yes)
	}
	if len(c.args) > 0 && slices.Contains([]string{"remove", "cancel-removal", "voters"}, c.args[0]) {
		return c.changeMembers(memberFlags{replicas: replicas, wait: wait, noWait: noWait, yes: yes})
	}
	if len(c.args) > 0 && c.args[0] == "reserve-stop" {
		return c.reserveStop(wait, lasts)
	}
	if c.given("yes") {
		return errors.New("-yes is for bourse cluster revive, remove and voters")
	}
	if len(c.args) > 0 && (c.args[0] == "rebalance" || c.args[0] == "moves") {
		return c.placeReplicas()
	}
	if c.given("probe") && !slices.Contains([]string{"live", "ready", "safe-to-stop"}, probe) {
		return fmt.Errorf("-probe is %q, want live, ready or safe-to-stop", probe)
	}
	if c.dials() && c.given("probe") && probe != "ready" { // the answer would be about this process
		return fmt.Errorf("-probe %s needs the HTTP address of the node, as in -at http://HOST:PORT", probe)
	}
	if err := c.operands(0, 0); err != nil {
		return err
	}
	return c.within(wait, func(api *apiClient) error {
		if probe != "" {
			return c.probe(api, probe, wait)
		}
		return c.members(api, wait)
	})
}

// onlyFor refuses an option without the subcommand that takes it.
func (c *call) onlyFor(option, subcommand string) error {
	if c.given(option) && (len(c.args) == 0 || c.args[0] != subcommand) {
		return fmt.Errorf("-%s is for bourse cluster %s", option, subcommand)
	}
	return nil
}

// until calls ask until it returns true, wait has passed or the command is interrupted. It also retries if the broker does not answer.
func (c *call) until(wait time.Duration, ask func() (bool, error)) (ok bool, err error) {
	for end := time.Now().Add(wait); ; {
		ok, err = ask()
		passing := err == nil || isUnavailable(err)
		if ok || !passing || !time.Now().Before(end) || !pause(c.ctx, pollInterval) {
			return ok, err
		}
	}
}

func (c *call) probe(api *apiClient, name string, wait time.Duration) error {
	var result struct {
		OK     bool   `json:"ok"`
		Reason string `json:"reason,omitempty"`
	}
	_, err := c.until(wait, func() (bool, error) {
		before := result.Reason
		result.OK = false
		result.Reason = ""
		err := api.getKnown("/health/"+name, nil, "ok", &result)
		if err != nil && c.ctx.Err() != nil && before != "" { // the time has run out during this request, so the last answer counts
			result.Reason = before
			return false, nil
		}
		if refused, ok := errors.AsType[*apiError](err); ok && refused.Type == "unhealthy" {
			result.Reason = refused.Message
			err = nil
		}
		return result.OK, err
	})
	if errors.Is(err, errUnreachable) {
		result.Reason = withoutLogins(err.Error())
		err = nil
	}
	if err != nil {
		return err
	}
	if !result.OK {
		c.status = exitUnhealthy
	}
	return c.report(result, "%s", cmp.Or(result.Reason, strings.ReplaceAll(name, "-", " ")))
}

func (c *call) members(api *apiClient, wait time.Duration) error {
	var view withJSON[clusterView]
	ok, err := c.until(wait, func() (bool, error) {
		before := view
		view = withJSON[clusterView]{}
		err := api.getKnown("/cluster", nil, "clustered", &view)
		if err != nil && c.ctx.Err() != nil && before.text != nil { // as in probe
			view = before
			return false, nil
		}
		return err == nil && view.v.healthy(), err
	})
	if err != nil {
		return err
	}
	if !ok {
		c.status = exitUnhealthy
	}
	if c.json && c.dials() {
		return c.printReadinessOnly(view.text)
	} else if c.json {
		return c.printJSON(view)
	}
	return c.printCluster(view.v)
}

// printReadinessOnly prints the response of GET /cluster with only the readiness probe. Over a connection of package remote, the other
// probes would describe this process and not the server.
func (c *call) printReadinessOnly(text json.RawMessage) error {
	var view map[string]json.RawMessage
	var health struct {
		Ready       bool   `json:"ready"`
		WhyNotReady string `json:"why_not_ready,omitempty"`
	}
	err := json.Unmarshal(text, &view)
	if err == nil {
		err = json.Unmarshal(view["health"], &health)
	}
	if err == nil {
		view["health"], err = json.Marshal(health)
	}
	if err != nil {
		return err
	}
	return c.printJSON(view)
}

func (v clusterView) healthy() bool {
	if len(v.Members) < v.Voters || len(v.Stopped) > 0 {
		return false
	}
	return len(v.Problems) == 0 && v.Leaderless == 0 && (!v.Clustered || v.Leader != "") && (v.Health == nil || v.Health.Ready) &&
		!slices.ContainsFunc(v.Members, func(m clusterMember) bool { return m.State != "up" || m.Change != "" })
}

func (c *call) printCluster(v clusterView) (err error) {
	self, leader := v.nameOf(v.Node), v.nameOf(v.Leader)
	say := func(format string, args ...any) { err = firstError(err, c.printLine(format, args...)) }
	switch {
	case !v.Clustered:
		say("this broker is a single process, not a member of a cluster")
	case v.Leader == "":
		say("seen from node %s; the metadata group has no leader; %s without a leader", self, counted(v.Leaderless, "queue"))
	default:
		say("seen from node %s; node %s leads the metadata group; %s without a leader", self, leader, counted(v.Leaderless, "queue"))
	}
	if h := v.Health; h != nil {
		say("ready: %s", yesOr(h.Ready, h.WhyNotReady))
		if !c.dials() { // package remote does not transmit this probe
			say("safe to stop: %s", yesOr(h.SafeToStop, h.WhyNotSafe))
		}
	}
	resizable := v.Voters > 0
	if resizable {
		say("%s", v.state().Summary())
	}
	if v.placed() {
		say("%s", v.replicasLine())
	}
	if advice := v.replicasAdvice(); advice != "" {
		say("%s", advice)
	}
	err = firstError(err, c.printStops(v))
	if len(v.Stopped) > 0 {
		say("%s", v.stoppedLine())
	}
	for _, p := range v.Problems {
		say("%s: %s: %s", p.Severity, p.Kind, p.Text)
	}
	for _, m := range v.Members {
		if m.Change != "" {
			say("node %s: %s", m.name(), m.Change)
		}
	}
	for _, step := range v.state().Advice() {
		say("advice: %s", step.Text)
	}
	if v.lacksMajority() && len(v.Problems) == 0 && len(v.state().Advice()) == 0 { // a problem is raised only when it has lasted
		say("advice: start all nodes of the cluster. If they run, ask again in a few seconds to see what this node waits for")
	}
	if !v.Clustered {
		return err
	}
	say("")
	leads := map[string]int{}
	for _, n := range v.Nodes {
		leads[n.Node] = n.Leads
	}
	t := newTable(c.out)
	zoned := slices.ContainsFunc(v.Members, func(m clusterMember) bool { return m.Zone != "" })
	row := func(role, replicas, zone any, cells ...any) {
		if resizable { // otherwise all members vote, and scripts rely on the old columns
			cells = slices.Insert(cells, 3, role)
		}
		if v.placed() {
			cells = append(cells, replicas)
		}
		if zoned {
			cells = append(cells, zone)
		}
		t.row(cells...)
	}
	row("role", "replicas", "zone", "node", "address", "state", "last contact", "leads", "lag", "disk free", "disk size", "features")
	for _, m := range v.Members {
		lag := formatOptional(m.Lag, func(n int64) string { return strconv.FormatInt(n, 10) })
		row(cmp.Or(m.Role, "-"), m.Replicas, cmp.Or(m.Zone, "-"),
			m.name(), cmp.Or(m.Address, "-"), cmp.Or(m.State, "-"), formatOptional(m.LastContact, formatAge), leads[m.Node], lag,
			formatOptional(m.DiskFree, formatBytes), formatOptional(m.DiskTotal, formatBytes), cmp.Or(strings.Join(m.Features, ","), "-"))
	}
	return firstError(err, t.flush())
}

func yesOr(yes bool, whyNot string) string {
	if yes {
		return "yes"
	}
	return "no, " + whyNot
}

// formatOptional formats an optional value, or returns "-" if it is nil.
func formatOptional[T any](figure *T, write func(T) string) string {
	if figure == nil {
		return "-"
	}
	return write(*figure)
}
