package browsertest

// Goal: an operator finds the tenant that fills a queue, pauses it, limits it and resumes it, whatever its ID looks like.

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
)

const groupsTab = "#/queue?name=sync&tab=groups"

func (s *site) putInGroup(group string, n int) {
	s.t.Helper()
	ms := jobs("job", n)
	for i := range ms {
		ms[i].GroupID = group
	}
	s.put("sync", ms...)
}

func (s *site) group(id string) bourse.GroupStats {
	s.t.Helper()
	g, err := s.b.GroupStats(s.ctx, "sync", id)
	s.check(err)
	return g
}

// tenantSite has a queue in which acme has reached its limit.
func tenantSite(t *testing.T) *site {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "sync", GroupMaxMessages: 150, GroupConcurrency: 2}, bourse.Queue{Name: "plain"})
	s.putInGroup("acme", 150)
	s.clock.Advance(3 * time.Hour)
	s.putInGroup("globex", 38)
	for i := range 12 {
		s.putInGroup(fmt.Sprint("tenant-", i), 1)
	}
	s.clock.Advance(time.Minute)
	return s
}

func TestGroups(t *testing.T) {
	s := tenantSite(t)
	p := s.open(queueAddress("plain"))
	p.want(`!test.find("Groups") && !test.$(".groups")`)
	p.visit(queueAddress("sync"))
	p.see(".groups", "acme full 150 75 % 0 3 h 1 min", "globex 38 19 %")
	p.click("", "Groups")
	p.rows(".groups", 10)
	p.see("main", "The queue has 14 groups", "concurrency 2, backlog 150", "No group is paused")

	p.click("", "Pause acme")
	p.click("", "Pause group")
	p.see(".groups", "acme paused full")
	equal(t, "paused", s.group("acme").Paused && !s.stats("sync").Paused, true)

	// Refreshes keep what is typed, although the rows change.
	p.fill("group", "initech")
	p.click("", "Limits globex")
	p.until(`test.$("dialog[open]")`)
	p.fill("concurrency", "5")
	p.fill("deliveries", "10")
	p.fill("per_ms", "soon")
	s.putInGroup("hooli", 60)
	p.wait("the new group", func() bool { p.refresh(); return strings.Contains(p.text(".groups"), "hooli") })
	p.keys(kb.Enter)
	p.until(`document.activeElement.name === "per_ms" && document.activeElement.ariaInvalid`)
	p.fill("per_ms", "90"+kb.Enter)
	p.see(".groups", "globex concurrency: 5 rate: 10 in 1 min 30 s")
	equal(t, "period", s.group("globex").Limits.Rate.Per, 90*time.Second)
	p.want(`test.$("[name=group]").value === "initech"`)

	// The form shows the present limits, and an empty field removes one.
	p.click("", "Limits globex")
	p.until(`test.$("dialog[open] [name=per_ms]")?.value === "90s"`)
	p.fill("deliveries", kb.Enter)
	p.until(`!test.$("dialog[open]")`)
	equal(t, "limits", s.group("globex").Limits, bourse.GroupLimits{Concurrency: 5})

	p.click("", "Look up")
	p.see("main", "initech 0", "This group has no messages now")
	p.click("", "globex")
	p.see("main", "38 jobs match")

	p.visit("#/queues")
	p.see("main", "paused groups")
	p.visit("#/")
	p.click(".problem:last-child", "Inspect")
	p.click("", "Resume acme")
	p.click("", "Resume group")
	p.see("#notifications", "Resumed the group acme")
	equal(t, "paused groups", s.stats("sync").PausedGroups, 0)
}

func TestGroupsWithAwkwardIDs(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "sync"})
	p := s.open(groupsTab)
	p.see("main", "No group has a backlog")
	for id, shown := range map[string]string{
		"..": "..", "a/b?c=%#+&": "a/b?c=%#+&", " ": `" "`, "<img src=x>\u202e": "<img src=x>‹U+202E›",
	} {
		s.putInGroup(id, 1)
		eval[string](p, script(`test.$("[name=group]").value = %s`, id)) // no key types U+202E
		p.click("", "Look up")
		p.see(".groups", shown+" 1")
		p.clickOn(`test.$(".groups button")`)
		p.click("", "Pause group")
		p.see(".groups", shown+" paused")
		equal(t, id, s.group(id).Paused, true)
		p.clickOn(`test.$(".groups a")`)
		p.see("main", "1 job matches")
		p.visit(groupsTab)
	}
	p.want(`!test.$("main img")`)
	equal(t, "the queue is paused", s.stats("sync").Paused, false)
}

func TestEmptyGroupsWithLimits(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "sync"})
	for i := range 51 {
		s.check(s.b.SetGroupLimits(s.ctx, "sync", fmt.Sprintf("t%02d", i), bourse.GroupLimits{Concurrency: bourse.NoLimit}))
	}
	s.serve(admin.Options{ReadOnly: true})
	p := s.open(queueAddress("sync"))
	p.click("", "Groups")
	p.rows(".groups", 50)
	p.click("", "Next")
	p.see(".groups", "t50 concurrency: no limit")
	p.want(`!test.$(".groups button")`)

	// A server that cannot list groups still shows the rest of the queue.
	s.intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.Contains(r.URL.Path, "/groups") {
			return false
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusNotImplemented)
		fmt.Fprint(w, `{"error":{"type":"unsupported","message":"upgrade the server"}}`)
		return true
	})
	p.visit(queueAddress("sync"))
	p.see("main", "The queue is empty")
	p.want(`!test.find("Groups") && !test.$(".banner")`)
	p.visit(groupsTab)
	p.see("main", "upgrade the server")
}

func TestGroupViews(t *testing.T) {
	s := tenantSite(t)
	long := strings.Repeat("a-long-id-", 25)
	s.putInGroup(long, 9)
	s.take("sync")
	s.check(s.b.PauseGroup(s.ctx, "sync", "initech"))
	s.check(s.b.PauseGroup(s.ctx, "sync", "acme"))
	limits := bourse.GroupLimits{Concurrency: 8, Rate: bourse.Rate{Deliveries: 1000, Per: time.Minute, Burst: 50}}
	s.check(s.b.SetGroupLimits(s.ctx, "sync", "globex", limits))
	p := s.open("#/cluster")
	for _, screen := range []string{"desk", "phone"} {
		if screen == "phone" {
			p.phone()
		}
		p.visit(queueAddress("sync"))
		p.see("main", "Largest groups")
		p.inspect("groups-brief", screen)
		p.visit(groupsTab + "&group=tenant-7")
		p.see("main", "initech paused")
		p.inspect("groups", screen)
	}
	p.click("", "Limits globex")
	p.see("dialog[open]", "Burst")
	p.picture("group-limits-phone")
}
