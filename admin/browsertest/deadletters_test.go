package browsertest

// Goal: the web UI tells what is wrong, and dead letters can be understood and replayed.

import (
	"bufio"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestExampleService(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	program := filepath.Join(dir, "service.exe")
	build := exec.Command("go", "build", "-o", program, "./examples/service")
	build.Dir = "../.."
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	service := exec.CommandContext(t.Context(), program, "-listen", "127.0.0.1:0")
	service.Dir = dir
	service.Env = append(os.Environ(), "ADMIN_PASSWORD=")
	printed, _ := service.StdoutPipe()
	logged, _ := service.StderrPipe()
	if err := service.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { service.Wait() })
	var sentAgain atomic.Int32
	// It ends with the service.
	go func() {
		for lines := bufio.NewScanner(logged); lines.Scan(); {
			if strings.Contains(lines.Text(), "sent at the second try") {
				sentAgain.Add(1)
			}
		}
	}()
	line, err := bufio.NewReader(printed).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}

	p := openTab(t, strings.Fields(line)[1], "")
	p.see(".problems", "3 dead letters in bourse.parked", "552 the mailbox is full mail rejected 3")
	p.want(`test.$(".problems").getBoundingClientRect().bottom < innerHeight`)
	p.picture("service")
	p.click("", "Replay")
	p.click("", "Replay 3 jobs")
	p.wait("the jobs to run", func() bool { return sentAgain.Load() == 3 })
	equal(t, "clicks", p.clicks, 2)
	p.see("main", "Nothing needs attention")

	if runtime.GOOS != "windows" {
		p.check(service.Process.Signal(os.Interrupt))
		testenv.Within("the stop", func() { p.check(service.Wait()) })
	}
}

func TestFindWhyAndReplayAllThatMatch(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "mail"})
	s.kill("mail", "smtp: connection refused", jobs("smtp", 120)...) // more than two pages
	s.kill("mail", "template is missing", jobs("template", 7)...)

	p := s.open("")
	p.see(".problems", "127 dead letters in bourse.parked", "smtp: connection refused mail rejected 120", "template is missing")
	p.see(".tiles", "Dead letters 127", "Waiting 0")
	p.see(".chart:last-child", "Waiting 0")
	p.see(".columns table", parked+" dead letters 0 0 0 127")
	p.click("", "Inspect")
	p.click("", "smtp-3")
	p.see(".history", "rejected in mail", "smtp: connection refused")
	p.see("main", `"to": "user3@example.com"`, "tenant globex string", "version 3 integer")

	p.click(".crumbs", parked)
	p.fill("q", "CONNECTION"+kb.Enter)
	p.see(".matches", "120 jobs match")
	p.rows(".messages", 50)
	p.click("", "Replay all")
	p.see("dialog", "Replay 120 jobs?", "Search CONNECTION")
	equal(t, "replayed before the answer", s.stats("mail").Ready, 0)

	// With a rate, and a clock that the test moves, the count is seen on its way down.
	p.fill("rate", "10")
	p.click("", "Replay 120 jobs")
	p.see("#notifications", "Replaying 120 jobs")
	p.see(".pills", "All 119")
	testenv.Until(t, func() bool {
		s.clock.Advance(time.Second)
		return s.stats("mail").Ready == 120
	})
	p.see("#notifications", "Replayed 120 jobs.")
	p.see("main", "No job matches")
	p.click("", "Remove the filters")
	p.see(".pills", "All 7")
	equal(t, "back in mail", s.stats("mail").Ready, 120)
	s.find(parked, "template-0")
}

func TestReplayOneInThreeClicks(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "mail"})
	s.kill("mail", "no", jobs("job", 3)...)
	p := s.open("")
	p.click("", "Inspect")
	p.click("", "job-1")
	p.see("h1", "job-1")
	p.click("", "Replay")
	p.see("#notifications", "Replayed job-1 to mail.")
	p.rows(".messages", 2)
	equal(t, "delivered", s.take("mail").ID, "job-1")
}

func TestStopAReplay(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "mail"})
	s.kill("mail", "no", jobs("job", 5)...)
	p := s.open("")
	p.click("", "Replay")
	p.fill("rate", "1"+kb.Enter)
	p.wait("the first", func() bool { return s.stats("mail").Ready == 1 })
	p.click("#notifications", "Stop")
	p.see("#notifications", "Stopped.")
	p.see(".problems", "4 dead letters")
}

func TestOverviewTellsWhatIsWrong(t *testing.T) {
	dir := t.TempDir()
	s := newSite(t, bourse.Options{Dir: dir})
	s.declare(bourse.Queue{Name: "reports"}, bourse.Queue{Name: "images"})
	s.put("reports", jobs("report", 4)...)
	s.clock.Advance(95 * time.Minute)
	s.put("images", jobs("image", 5)...)
	s.check(s.b.Close())
	s.start(bourse.Options{Dir: dir, MinFreeDisk: 1 << 60})
	_, err := s.b.Subscribe(s.ctx, "images", bourse.SubscribeOptions{Prefetch: 2})
	s.check(err)
	testenv.Until(t, func() bool { return s.stats("images").Unacked == 2 })

	p := s.open("")
	p.see(".problem", "The disk is full", "MinFreeDisk")
	p.see(".problems", "reports has no consumer 4 messages waiting, the oldest for 1 h 35 min.",
		"images are at their prefetch limit 3 messages")
	p.see(".tiles", "Longest lag 1 h 35 min in reports")
	p.want(`document.title.startsWith("(3)")`)
	p.click(".problem:last-child", "Inspect")
	p.see("main table", "at prefetch 2 2")
}

func TestOverviewTellsOfFullMemory(t *testing.T) {
	s := newSite(t, bourse.Options{MemoryLimit: 8 << 20})
	s.declare(bourse.Queue{Name: "q", Transient: true})
	// The end of s.ctx ends it.
	go func() {
		for range 200 {
			s.b.Enqueue(s.ctx, "q", bourse.Message{Body: make([]byte, 64<<10)})
		}
	}()
	testenv.Until(t, func() bool { return inspect.Stats(t, s.b).Memory.Full })
	p := s.open("")
	p.see(".problem", "The memory limit is reached")
	p.see(".gauge.error", "of 8 MiB")

	// The numbers of transient messages are beyond those that JavaScript can hold.
	p.visit(queueAddress("q"))
	p.clickOn(`test.all(".messages a")[1]`)
	p.see(".facts", "Delivery mode transient")
}

func TestOverviewTellsOfALostMajority(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.HasSuffix(r.URL.Path, "/overview") {
			return false
		}
		alone := httptest.NewRecorder()
		admin.Handler(s.b, admin.Options{BehindLogin: true}).ServeHTTP(alone, r)
		var answer map[string]any
		json.Unmarshal(alone.Body.Bytes(), &answer)
		json.Unmarshal([]byte(`{"cluster":{"clustered":true,"node":"2"},"problem_counts":{"no_leader":30},
			"problems":[{"kind":"no_leader","severity":"error","queue":"mail"}]}`), &answer)
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(answer)
		return true
	})
	s.open("").see(".problems", "The cluster has no leader", "29 more: no leader")
}

func TestFlagsAndNotes(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Exchange{Name: "x", AutoDelete: true, Internal: true, Transient: true, Note: "<b>of x</b>"},
		bourse.Queue{Name: "q", DeleteOnCancel: true, SingleActiveConsumer: true, AllowGet: true, Note: "<b>of q</b>",
			DeadLetter: bourse.DeadLetter{DefaultExchange: true, EmptyKey: true}},
		bourse.Binding{Exchange: "x", Queue: "q", Note: "<b>of the binding</b>"})
	s.put("q", bourse.Message{ID: "m", MoreKeys: []string{"a", "b"}, Properties: []byte{0xff, 0}})

	p := s.open("#/exchanges")
	p.see("main", "transient", "auto-delete", "internal")
	p.visit(queueAddress("q") + "&tab=settings")
	p.see("main", "default exchange with an empty key", "Get is allowed", "last consumer is cancelled", "<b>of q</b>")
	p.visit(s.messageAddress("q", "m"))
	p.see("main", "More routing keys a, b", "Properties 2 B")
	p.visit("#/exchange?name=x")
	p.see("main", "internal", "<b>of x</b>", "<b>of the binding</b>")
}

func TestReadOnly(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "mail"}, bourse.Queue{Name: "idle"},
		bourse.Exchange{Name: "x"}, bourse.Binding{Exchange: "x", Queue: "mail"})
	s.kill("mail", "no", jobs("dead", 2)...)
	s.put("mail", bourse.Message{ID: "later", Delay: time.Hour, Body: []byte("b")})
	s.serve(admin.Options{ReadOnly: true})

	p := s.open("#/queues")
	p.see("#controls", "Read-only")
	const buttons = `test.all("main button:not(.charted *)").map(test.words).join()`
	for _, view := range []struct{ address, shows, buttons string }{
		{"#/", "2 dead letters", ""},
		{"#/queues", "idle", ""},
		{queueAddress(parked), "dead-1", "Search,Filters,Export CSV"},
		{queueAddress("idle"), "The queue is empty", "Search,Filters"},
		{queueAddress("mail") + "&state=delayed", "later", "Search,Filters,Export CSV"},
		{queueAddress("mail") + "&tab=bindings", "From", ""},
		{s.messageAddress(parked, "dead-0"), "user0@example.com", "JSON,Text,Hex,Copy,Download"},
		{s.messageAddress("mail", "later"), "in 1 h", "Text,Hex,Copy,Download"},
		{"#/exchanges", "direct", ""},
		{"#/exchange?name=x", "mail", ""},
	} {
		p.visit(view.address)
		p.see("main", view.shows)
		equal(t, "buttons of "+view.address, eval[string](p, buttons), view.buttons)
	}
}
