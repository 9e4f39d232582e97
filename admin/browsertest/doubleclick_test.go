package browsertest

// Goal: a double click is one action, on every button. Method: two tables classify each line of the scripts that makes a button. Those
// that act are double-clicked, as are the buttons of their dialogs, and the requests for changes are counted.

import (
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/ordertest"
	"github.com/boursemq/bourse/internal/test/resizetest"
)

// button is a way to change the broker.
type button struct {
	source  string // the script, a space, and a part of the line that makes the button
	address string
	labels  string // of the buttons to click, separated by " > ". "tick" ticks all rows, and "NAME=VALUE" fills in a field.
}

const (
	mailPage    = "#/queue?name=mail"
	delayedPage = "#/job?name=mail&job=later-0"
	runningPage = "#/job?name=mail&job=running-0"
	donePage    = "#/job?name=mail&job=done-0"
	unfoundPage = "#/job?name=tracked&job=unfound" // only its status can be read
)

var brokerButtons = []button{
	{`queue.js change("Publish"`, mailPage, "Publish > Publish"},
	{`queue.js change(paused`, mailPage, "Pause"},
	{`queue.js change(paused`, mailPage, "Resume"},
	{`queue.js change("Purge"`, mailPage, "Purge > Purge 2 jobs"},
	{`dialog.js alternative &&`, mailPage, "Purge > Purge without counting"},
	{`queue.js change("Delete"`, mailPage, "Delete > Delete queue"},
	{`queue.js change("Bind`, mailPage + "&tab=bindings", "Bind to an exchange > exchange=x > Bind"},
	{`jobs.js button("promote"`, mailPage, "Run all now > Run 1 job now"},
	{`jobs.js button("replay"`, mailPage, "Replay all > Replay 2 jobs"},
	{`jobs.js button("abort"`, mailPage + "&state=running", "Abort all > Abort 1 job"},
	{`jobs.js button("cancel"`, mailPage + "&state=waiting", "Cancel all > Cancel 1 job"},
	{`jobs.js change("Publish a message"`, "#/queue?name=empty", "Publish a message > Publish"},
	{`ticks.js button("replay"`, mailPage + "&id=dead-0", "tick > Replay 1 > Replay 1 job"},
	{`ticks.js button("promote"`, mailPage + "&id=later-0", "tick > Run 1 now > Run 1 job now"},
	{`ticks.js button("abort"`, mailPage + "&id=running-0", "tick > Abort 1 > Abort 1 job"},
	{`ticks.js button("cancel"`, mailPage + "&id=due-0", "tick > Cancel 1 > Cancel 1 job"},
	{`problems.js change("Replay"`, queueAddress(parked) + "&died_in=mail", "Replay > Replay 2 jobs"},
	{`jobactions.js change("Replay"`, "#/job?name=mail&job=dead-0", "Replay"},
	{`jobactions.js change("Run now"`, delayedPage, "Run now"},
	{`jobactions.js change("Reschedule", ()`, delayedPage, "Reschedule > delay_ms=1h > Reschedule"},
	{`jobactions.js change("Edit"`, delayedPage, "Edit > body={} > Save"},
	{`jobactions.js change("Cancel job"`, delayedPage, "Cancel job > Cancel 1 job"},
	{`jobactions.js change("Abort", abort`, runningPage, "Abort > Abort 1 job"},
	{`jobactions.js change("Enqueue again"`, donePage, "Enqueue again > Enqueue"},
	{`jobactions.js change("Erase"`, donePage, "Erase > Erase"},
	{`jobactions.js change("Reschedule", reschedule`, unfoundPage, "Reschedule > delay_ms=1h > Reschedule"},
	{`jobactions.js change("Abort", ()`, unfoundPage, "Abort > Abort 1 job"},
	{`timeline.js change("Run now"`, orderAddress(ordertest.Sleeping), "Run now"},
	{`timeline.js change("Send signal"`, orderAddress(ordertest.Awaiting), "Send signal > Send"},
	{`groups.js button(g, g.paused`, groupsTab, "Pause acme > Pause group"},
	{`groups.js button(g, "Limits"`, groupsTab, "Limits acme > Save"},
	{`queues.js change("New queue"`, "#/queues", "New queue > name=new > Declare"},
	{`exchanges.js change("New exchange"`, "#/exchanges", "New exchange > name=new > Declare"},
	{`exchanges.js change("Publish"`, "#/exchange?name=x", "Publish > Publish"},
	{`exchanges.js change("Bind a queue"`, "#/exchange?name=x", "Bind a queue > queue=mail > Bind"},
	{`exchanges.js change("Unbind"`, "#/exchange?name=x", "Unbind > Unbind"},
	{`exchanges.js change("Delete"`, "#/exchange?name=x", "Delete > Delete exchange"},
	{`schedules.js change("Run now"`, "#/schedules", "Run now > Run now"},
	{`schedules.js change(paused`, "#/schedules", "Pause"},
	{`schedules.js change(paused`, "#/schedules", "Resume"},
	{`recovery.js change("Retry"`, "#/flow?flow=failed", "Retry > Retry flow"},
	{`recovery.js change("Give up"`, "#/flow?flow=failed", "Give up > Give up flow"},
	{`recovery.js change("Skip"`, "#/flow?flow=failed", "Skip > Skip step"},
	{`flow.js change("Cancel flow"`, "#/flow?flow=running", "Cancel flow > Cancel flow"},
	{`clients.js change("Disconnect"`, "#/clients", "Disconnect > Disconnect client"},
	{`amqp.js change("Disconnect"`, "#/amqp", "Disconnect > Close connection"},
}

var clusterButtons = []button{
	{`queues.js change("Declare a queue here"`, "#/queues", "Declare a queue here > name=new > Declare"},
	{`cluster.js change("Set voters"`, "#/cluster", "Set voters > Set voters"},
	{`cluster.js change("Remove"`, "#/cluster", "Remove > Remove node"},
	{`cluster.js change("Cancel removal"`, "#/cluster", "Cancel removal > Keep node"},
	{`placement.js change("Rebalance"`, "#/cluster", "Rebalance > Rebalance"},
	{`placement.js change(paused`, "#/cluster", "Pause moves"},
	{`placement.js change(paused`, "#/cluster", "Resume moves"},
	{`placement.js change("Revive"`, "#/cluster", "Revive > Revive"},
}

// otherButtons are the sources that change nothing in the broker, or only help to make the buttons above.
var otherButtons = []string{
	`parts.js function change(`, `parts.js session.writable && h("button"`, `jobs.js const button =`, `ticks.js change(verbs[verb]`,
	`groups.js "aria-label"`, `dialog.js key: "confirm"`,

	`dialog.js key: "close"`, `notifications.js button.plain`, `app.js id: "live"`, `app.js "Try again"`, `theme.js id: "theme"`,
	`parts.js "Search again"`, `jobs.js "Search again"`, `jobs.js "Export CSV"`, `jobsearch.js "Search"`, `jobsearch.js "Filters"`,
	`jobfigures.js Show all`, `jobtable.js "Show"`, `job.js "Try again"`, `status.js role: "search"`, `groups.js "Look up"`,
	`flows.js "Filter"`, `flows.js "Look up"`, `graph.js #resize`, `chart.js choose(`, `timeline.js "Download value"`,
	`body.js this.#show(`, `body.js "Copy"`, `body.js "Download"`, `placement.js askToRevive(name)`,
}

func TestEveryButtonIsClassified(t *testing.T) {
	sources := slices.Clone(otherButtons)
	for _, b := range slices.Concat(brokerButtons, clusterButtons) {
		sources = append(sources, b.source)
	}
	slices.Sort(sources)
	sources = slices.Compact(sources)
	used := map[string]bool{}
	makesButton := regexp.MustCompile(`\b(change|button)\(|h\("button`)
	scripts := os.DirFS("../webui")
	err := fs.WalkDir(scripts, ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(name) != ".js" {
			return err
		}
		content, err := fs.ReadFile(scripts, name)
		for i, line := range strings.Split(string(content), "\n") {
			unclassified := len(makesButton.FindAllString(line, -1))
			for _, source := range sources {
				if file, part, _ := strings.Cut(source, " "); unclassified > 0 && file == path.Base(name) && strings.Contains(line, part) {
					used[source] = true
					unclassified--
				}
			}
			if unclassified > 0 {
				t.Errorf("%s:%d makes a button that no table of this test has: %s", name, i+1, strings.TrimSpace(line))
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, source := range sources {
		if !used[source] {
			t.Errorf("no line makes the button %s", source)
		}
	}
}

// pretendToChange answers a change in place of the broker, so that each button finds the same state. It lets those through that put
// another button under the pointer.
func pretendToChange(w http.ResponseWriter, r *http.Request) bool {
	passes := slices.Contains([]string{"pause", "resume"}, path.Base(r.URL.Path))
	if r.Method == http.MethodGet || passes {
		return false
	}
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprint(w, `{"message_id":"new","due":"2030-01-01T13:00:00Z","purged":1,"done":1}`)
	return true
}

func TestDoubleClicks(t *testing.T) {
	s := orderSite(t)
	s.declare(bourse.JobQueue("mail"), bourse.Queue{Name: "q"}, bourse.Queue{Name: "empty"}, bourse.Queue{Name: "sync"},
		bourse.Queue{Name: "tracked", Status: tracked.Status}, bourse.Exchange{Name: "x"}, bourse.Binding{Exchange: "x", Queue: "mail"},
		bourse.Schedule{Name: "nightly", Every: time.Hour, Message: bourse.Message{RoutingKey: "mail"}})
	s.put("mail", jobs("done", 1)...)
	s.attempt(succeed)
	s.kill("mail", "no", jobs("dead", 2)...)
	s.put("mail", slices.Concat(jobs("running", 1), jobs("due", 1), delayed(time.Hour, jobs("later", 1)))...)
	s.take("mail")
	s.put("tracked", bourse.Message{ID: "unfound"})
	s.putInGroup("acme", 1)
	s.failFlow(flow.Flow{ID: "failed"}, 1)
	s.startFlow(flow.Flow{ID: "running", Steps: []flow.Step{step("only", "only")}})
	_, dial := s.listen()
	dial("web")
	server, connect := s.listenAMQP()
	connect("mailer", "pika")
	s.serve(admin.Options{AMQP: server})
	s.intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if strings.Contains(r.URL.Path, "job-records") && r.URL.Query().Get("job") == "unfound" {
			http.Error(w, "", http.StatusGatewayTimeout)
			return true
		}
		return pretendToChange(w, r)
	})
	s.open("").doubleClickAll(brokerButtons)
}

func TestDoubleClicksOnACluster(t *testing.T) {
	members := resizetest.New(t)
	members.SetStage(4, engine.StageLeaving)
	s := newSite(t, bourse.Options{Engine: members})
	cluster := &placement{api: admin.Handler(s.b, admin.Options{BehindLogin: true})}
	cluster.placed.Store(true)
	cluster.stalled.Store(true)
	s.intercept(func(w http.ResponseWriter, r *http.Request) bool { return pretendToChange(w, r) || cluster.serve(w, r) })
	s.open("").doubleClickAll(clusterButtons)
}

func (p *tab) doubleClickAll(buttons []button) {
	for _, b := range buttons {
		p.visit(b.address)
		before := eval[int](p, "test.changes")
		steps := strings.Split(b.labels, " > ")
		for i, label := range steps {
			name, value, isField := strings.Cut(label, "=")
			switch {
			case isField:
				p.want(script(`test.$(%s).value = %s`, "dialog [name="+name+"]", value))
			case label == "tick":
				p.tick("all on this page")
			case i < len(steps)-1:
				p.doubleClick(b, label, `test.$("dialog[open] :is(.primary, .solid)")`)
			default:
				p.doubleClick(b, label, `test.$("#notifications :is(.good, .error)") && !test.$("dialog[open]")`)
			}
		}
		equal(p.t, "changes by "+b.labels, eval[int](p, "test.changes")-before, 1)
		equal(p.t, "errors of "+b.labels, p.text("#notifications .error"), "")
		eval[chromedp.Void](p, `test.all("#notifications button").forEach((dismiss) => dismiss.click())`)
	}
}

// doubleClick makes the second click twice: at once, and when the page has reacted to the first, which the condition tells.
func (p *tab) doubleClick(b button, label, reacted string) {
	p.t.Helper()
	p.click("", label)
	point := eval[[]float64](p, "test.point")
	second := func() { p.do(chromedp.MouseClickXY(point[0], point[1], chromedp.ClickCount(2))) }
	second()
	p.until("test.settled() && " + reacted)
	const state = `[test.changes, Boolean(test.$("dialog[open]"))].join()`
	before := eval[string](p, state)
	second()
	p.until("test.settled()")
	equal(p.t, "changes and dialog after the second click on "+label+" of "+b.labels, eval[string](p, state), before)
}

// A touch screen may report two single clicks, and a key that is held repeats its click.
func TestRepeatedTapsAndKeys(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	p := s.open(queueAddress("q"))
	eval[chromedp.Void](p, `test.taps = [1, 2].map(() => new MouseEvent("click", {detail: 1, bubbles: true}));
		test.find("Pause").dispatchEvent(test.taps[0])`)
	p.until(`test.settled() && test.find("Resume")`)
	eval[chromedp.Void](p, `test.find("Resume").focus(); test.find("Resume").dispatchEvent(test.taps[1])`)
	call(p, input.DispatchKeyEvent, input.DispatchKeyEventParams{Type: "keyDown", Key: "Enter", Text: "\r", AutoRepeat: new(true)})
	equal(t, "changes", eval[int](p, "test.changes"), 1)

	// However late a click comes, it does not repeat an action that is under way.
	eval[chromedp.Void](p, `test.find("Resume").click(); test.find("Resume").click()`)
	equal(t, "changes", eval[int](p, "test.changes"), 2)
}
