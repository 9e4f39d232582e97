package browsertest

// Goal: the graph of a flow shows every step with its state, behind the steps that it waits for, and leads to its job; a large batch costs
// a bounded number of requests. Method: real flows, and the positions that the browser has computed.

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/testenv"
)

var batchJobs = flag.Int("batch", 2000, "the number of jobs in TestLargeBatch")

func step(name, kind string, after ...string) flow.Step {
	return flow.NewStep(name, bourse.Kind[int]{Name: kind, Queue: "q"}, 0, after...)
}

func (s *site) startFlow(f flow.Flow) {
	s.t.Helper()
	_, err := flow.Start(s.ctx, s.b, f)
	s.check(err)
}

// takeStep waits for the next step to be released.
func (s *site) takeStep() *bourse.Delivery {
	s.t.Helper()
	testenv.Until(s.t, func() bool { return s.stats("q").Ready > 0 })
	return s.take("q")
}

func (s *site) finishSteps(n int, result string) {
	s.t.Helper()
	for range n {
		d := s.takeStep()
		s.check(d.SetResult([]byte(result)))
		s.check(d.Ack())
	}
}

// startAlbum leaves one step done, one dead, one running, and two waiting.
func (s *site) startAlbum(odd string) {
	s.startFlow(flow.Flow{ID: "album-17", Name: "publish album", OnEnd: step("", "cleanup").Job, Steps: []flow.Step{
		step("fetch", "http.fetch"), step("scan", "virus.scan", "fetch"), step(odd, "image.resize", "fetch"),
		step("caption", "image.caption", odd), step("publish", "album.publish", "scan", "caption", "fetch"),
	}})
	s.finishSteps(1, `{"files":12}`)
	s.check(s.takeStep().Reject("scanner: connection refused"))
	s.takeStep()
}

func (p *tab) clickStep(label string) {
	p.t.Helper()
	p.clickOn(script(`test.all(".graph a").find((e) => e.ariaLabel === %s)`, label))
}

// wantLayered checks that no two steps overlap, and that each stands to the right of those that it waits for.
func (p *tab) wantLayered(steps []flow.Step) {
	p.t.Helper()
	type box struct{ Left, Right, Top, Bottom float64 }
	boxes := eval[map[string]box](p, `Object.fromEntries(test.all(".graph a").map((e) =>
		[e.ariaLabel.replace(/: \w+$/, ""), e.querySelector("rect").getBoundingClientRect().toJSON()]))`)
	for _, s := range steps {
		a, drawn := boxes[s.Name]
		if !drawn {
			p.t.Fatalf("%s is not drawn", s.Name)
		}
		for _, before := range s.After {
			if boxes[before].Right >= a.Left {
				p.t.Fatalf("%s is not behind %s", s.Name, before)
			}
		}
		for name, b := range boxes {
			if name != s.Name && a.Left < b.Right && b.Left < a.Right && a.Top < b.Bottom && b.Top < a.Bottom {
				p.t.Fatalf("%s overlaps %s", s.Name, name)
			}
		}
	}
}

func TestFlow(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	s.startAlbum(markup)
	p := s.open("#/flows")
	p.see("main", "album-17 publish album running needs a replay 1 of 5")
	p.click("", "album-17")
	p.see(".tiles", "Steps 5 Waiting 2 Active 1 Done 1 Dead 1")
	p.see(".steps", `{"files":12}`, "scanner: connection refused", "after "+shownMarkup)
	p.wantLayered([]flow.Step{step("scan", "", "fetch"), step("caption", "", shownMarkup), step("OnEnd", "", "publish", "scan")})
	p.want(`new Set(test.all(".graph .symbol").map((e) => e.getAttribute("d"))).size === 4`)

	// The queue keeps no status, so what the job's view knows is from the flow.
	p.clickStep("fetch: done")
	p.see("main", `"files": 12`, "album-17/fetch")
	p.click("", "album-17")
	p.see("main", "Graph")
	eval[bool](p, `test.find("Fit").focus(), true`)
	p.keys(kb.Tab)
	p.want(`document.activeElement.ariaLabel === "scan: dead"`)
	p.keys(kb.End + kb.ArrowLeft + kb.Enter)
	p.see("main", "publish waiting", "Waits for", "fetch")

	p.click("", "album-17")
	p.click("", "Show the dead letters")
	p.click("", "album-17/scan")
	p.see("main", "Flow album-17 Step scan")
	p.click("", "Replay")
	p.see("#notifications", "Replayed")
	p.visit("#/flow?flow=album-17&state=active")
	p.rows(".steps", 2)

	p.click("", "Cancel flow")
	p.click("dialog", "Cancel flow")
	p.see("#notifications", "Cancelled the flow")
	testenv.Until(t, func() bool { return s.ids("q") == "album-17/OnEnd" })
	p.see(".tiles", "Cancelled 4")
	p.visit("#/flow?flow=other")
	p.see("main", "Not found", "See all flows")
}

func TestFlowIsReadOnly(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	s.startFlow(flow.Flow{ID: "f", Steps: []flow.Step{step("a", "k")}})
	s.serve(admin.Options{ReadOnly: true})
	p := s.open("#/flow?flow=f")
	p.see("main", "Graph")
	p.want(`!test.find("Cancel flow")`)
}

// TestFlowViews draws the shapes that flows have.
func TestFlowViews(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	s.startAlbum("resize")

	s.startFlow(flow.Flow{ID: "fan", Name: "import", OnDead: flow.Continue, OnSuccess: step("", "notify").Job, Steps: []flow.Step{
		step("split", "csv.split"), step("merge", "csv.merge", "split"),
	}})
	var fan, tangle, chain []flow.Step
	random := rand.New(rand.NewPCG(1, 2))
	for i := range 200 {
		name := fmt.Sprint("part-", i)
		fan, chain = append(fan, step(name, "csv.rows")), append(chain, step(name, "migrate"))
		tangle = append(tangle, step(name, "build"))
		if first := i/20*20 - 20; first >= 0 {
			tangle[i].After = []string{fmt.Sprint("part-", first+random.IntN(10)), fmt.Sprint("part-", first+10+random.IntN(10))}
		}
		if i >= 60 && i%15 == 0 {
			tangle[i].After = append(tangle[i].After, fmt.Sprint("part-", i-55))
		}
	}
	split := s.takeStep()
	s.check(flow.Add(s.ctx, s.b, split, fan...))
	s.check(split.Ack())
	fan = append(fan, step("part-0", "", "split"), step("merge", "", "part-14"))
	s.finishSteps(70, "500")
	s.check(s.takeStep().Reject("row 35,012: no such customer"))
	for range 129 {
		s.takeStep()
	}
	chain = flow.Chain(chain...)
	s.startFlow(flow.Flow{ID: "chain", Steps: chain})
	s.finishSteps(30, "")
	s.takeStep()
	s.startFlow(flow.Flow{ID: "tangle", Steps: tangle})
	s.finishSteps(50, "")
	s.clock.Advance(3 * time.Minute)

	p := s.open("#/queues")
	for _, screen := range []string{"desk", "phone"} {
		if screen == "phone" {
			p.phone()
		}
		for _, view := range []struct {
			name, address, shows string
			steps                []flow.Step
		}{
			{"flows", "#/flows", "tangle", nil},
			{"flow-5", "#/flow?flow=album-17", "waits for the replay", nil},
			{"flow-step", "#/job?name=q&job=album-17/scan&flow=album-17&step=scan", "connection refused", nil},
			{"flow-fan", "#/flow?flow=fan&state=dead", "200 × csv.rows", fan},
			{"flow-chain", "#/flow?flow=chain&state=active", "part-30", chain},
			{"flow-tangle", "#/flow?flow=tangle&state=dead", "Graph", tangle},
		} {
			p.visit(view.address)
			p.see("main", view.shows)
			if screen == "desk" && view.steps != nil {
				p.wantLayered(view.steps)
			}
			if view.name == "flow-chain" { // the graph opens where the work is
				p.until(`((x) => x > 0 && x < innerWidth)(test.$(".graph .active").getBoundingClientRect().x)`)
			}
			p.inspect(view.name, screen)
		}
	}
	p.click("", "Fit")
	p.want(`test.$(".graph").scrollWidth <= test.$(".graph").clientWidth`)
}

func TestLargeBatch(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	batch, err := flow.NewBatch(s.b, flow.Flow{ID: "mailing", OnSuccess: step("", "report").Job})
	s.check(err)
	for range *batchJobs {
		s.check(batch.Add(s.ctx, step("", "mail").Job))
	}
	s.check(batch.Close(s.ctx))
	s.finishSteps(300, `"sent"`)
	s.check(s.takeStep().Reject("no such user"))
	p := s.open("#/flow?flow=mailing")
	p.see("main", "Done 300 Dead 1", "Too large for a graph", "OnSuccess waiting")
	p.rows(".steps", 256)
	p.refresh()
	before := p.asked("flows/-/steps?flow=mailing") - p.asked("flows/-/steps?flow=mailing&step=")
	p.refresh()
	equal(t, "pages read", p.asked("flows/-/steps?flow=mailing")-p.asked("flows/-/steps?flow=mailing&step="), before)
	p.click(".pills", "Done")
	p.click("", "Next")
	p.rows(".steps", 44)
	p.click(".pills", "Dead")
	p.see(".steps", "301 dead no such user")
	p.inspect("flow-batch", "desk")
	p.phone()
	p.inspect("flow-batch", "phone")
}
