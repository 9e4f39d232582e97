package browsertest

// The browser, and a tab that is used with mouse and keys. Each wait is for a condition. Each test also fails if the web UI throws, breaks
// its Content-Security-Policy, or asks for anything outside its own prefix.

import (
	"context"
	_ "embed"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/boursemq/bourse/internal/test/testenv"
)

var (
	screenshots = flag.String("screenshots", "", "a folder for pictures of the views")
	giveUp      = flag.Duration("condition-timeout", testenv.Limit, "how long a tab waits for a condition")

	//go:embed tab.js
	tabScript string
	chromium  context.Context
	// idle has the windows of finished tests. Opening a window takes longer than most tests.
	idle = make(chan context.Context, 64)
)

func TestMain(m *testing.M) {
	flag.Parse()
	stop, err := startChromium()
	if err != nil {
		fmt.Fprintln(os.Stderr, "these tests need chromium on PATH, as Debian's package of that name installs it:", err)
		os.Exit(1)
	}
	defer stop()
	m.Run()
}

func startChromium() (stop func(), err error) {
	program, err := exec.LookPath("chromium")
	if err != nil {
		return nil, err
	}
	allocator, stopAllocator := chromedp.NewExecAllocator(context.Background(), append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(program), chromedp.DisableGPU, chromedp.StartTimeout(testenv.Limit),
		chromedp.Flag("no-sandbox", os.Geteuid() == 0), // it does not start as root otherwise
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true),
		chromedp.Flag("disable-features", "Translate,WebUIOmniboxPopup,WebUIOmniboxAimPopup"), // a process for each address bar
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"))...)
	chromium, _ = chromedp.NewContext(allocator)
	return func() { chromedp.Cancel(chromium); stopAllocator() }, chromedp.Do(chromium)
}

type tab struct {
	t      *testing.T
	ctx    context.Context
	base   string // the address of the page
	clicks int
	spent  bool // its timers or its focus are emulated, so no other test can use it

	mu       sync.Mutex
	wrong    []string
	requests []string // without base
	expired  int      // budgets of virtual time
}

// openTab opens base+fragment in a window that no other test uses meanwhile. The windows close with the browser.
func openTab(t *testing.T, base, fragment string) *tab {
	t.Helper()
	p := &tab{t: t, base: strings.TrimSuffix(withoutLogin(base), "/") + "/"}
	select {
	case p.ctx = <-idle:
	default:
		p.ctx, _ = chromedp.NewContext(chromium, chromedp.WithNewBrowserContext(), chromedp.WithNewWindow(true))
		call(p, page.AddScriptToEvaluateOnNewDocument, page.AddScriptToEvaluateOnNewDocumentParams{Source: tabScript})
	}
	listening, stopListening := context.WithCancel(p.ctx)
	t.Cleanup(func() {
		stopListening()
		if p.spent || t.Failed() || len(idle) == cap(idle) {
			chromedp.Cancel(p.ctx)
		} else {
			eval[chromedp.Void](p, "localStorage.clear()")
			p.do(chromedp.Navigate("about:blank"))
			idle <- p.ctx
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, wrong := range p.wrong {
			t.Error(wrong)
		}
	})
	p.check(chromedp.Listen(listening, p.note))
	p.prefer("light")
	p.do(chromedp.EmulateViewport(1280, 800), chromedp.Navigate(base+fragment))
	p.until("test.settled()")
	return p
}

var loginInURL = regexp.MustCompile(`^http://[^/]*@`)

func withoutLogin(url string) string { return loginInURL.ReplaceAllString(url, "http://") }

func (p *tab) note(event any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch e := event.(type) {
	case *runtime.EventExceptionThrown:
		p.wrong = append(p.wrong, "the page threw "+e.ExceptionDetails.Exception.Description)
	case *log.EventEntryAdded:
		if e.Entry.Level == "error" && e.Entry.Source != "network" {
			p.wrong = append(p.wrong, "the browser says: "+e.Entry.Text)
		}
	case *network.EventRequestWillBeSent:
		rest, own := strings.CutPrefix(withoutLogin(e.Request.URL), p.base)
		p.requests = append(p.requests, rest)
		local := strings.HasPrefix(rest, "blob:") || strings.HasPrefix(rest, "data:image/svg+xml") // Chromium's own icon of a date field
		path, _, _ := strings.Cut(rest, "?")
		if !own && path+"/" != p.base && !local && rest != "about:blank" {
			p.wrong = append(p.wrong, "the page asked for "+rest)
		}
	case *emulation.EventVirtualTimeBudgetExpired:
		p.expired++
	}
}

// asked counts the requests whose address begins with prefix.
func (p *tab) asked(prefix string) (n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.requests {
		if strings.HasPrefix(r, prefix) {
			n++
		}
	}
	return n
}

func (p *tab) check(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p *tab) do(steps ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	p.check(chromedp.Do(p.ctx, steps...))
}

func call[P, R any](p *tab, command cdp.Command[P, R], params P) R {
	p.t.Helper()
	result, err := chromedp.Call(p.ctx, command, params)
	p.check(err)
	return result
}

// script puts args, as JSON, in place of each %s.
func script(format string, args ...any) string {
	var values []any
	for _, arg := range args {
		encoded, _ := json.Marshal(arg)
		values = append(values, encoded)
	}
	return fmt.Sprintf(format, values...)
}

func eval[T any](p *tab, expression string) T {
	p.t.Helper()
	result, err := chromedp.Run(p.ctx, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
	p.check(err)
	return result
}

func (p *tab) wait(what string, done func() bool) {
	p.t.Helper()
	ticker := time.NewTicker(15 * time.Millisecond)
	defer ticker.Stop()
	for end := time.Now().Add(*giveUp); !done(); <-ticker.C {
		if time.Now().After(end) {
			p.t.Fatalf("waited in vain for %s; the page shows:\n%.3000s", what, p.text("body"))
		}
	}
}

func (p *tab) is(condition string) bool {
	p.t.Helper()
	return eval[bool](p, "Boolean("+condition+")")
}

func (p *tab) until(condition string) {
	p.t.Helper()
	p.wait(condition, func() bool { return p.is(condition) })
}

func (p *tab) want(condition string) {
	p.t.Helper()
	if !p.is(condition) {
		p.t.Errorf("not so: %s; the page shows:\n%.3000s", condition, p.text("body"))
	}
}

// text returns the visible text of the first element that selector finds, with single spaces.
func (p *tab) text(selector string) string {
	p.t.Helper()
	return eval[string](p, script("test.words(test.$(%s))", selector))
}

// see waits until the text of selector has each of the phrases.
func (p *tab) see(selector string, phrases ...string) {
	p.t.Helper()
	for _, phrase := range phrases {
		p.wait(fmt.Sprintf("%q in %s", phrase, selector), func() bool { return strings.Contains(p.text(selector), phrase) })
	}
}

func (p *tab) rows(selector string, n int) {
	p.t.Helper()
	p.until(script("test.settled() && test.all(%s).length === %s", selector+" tbody tr", n))
}

// click clicks the link or button with that label. within is a selector, or empty for the whole page.
func (p *tab) click(within, label string) {
	p.t.Helper()
	p.clickOn(script("test.find(%s, %s)", label, within))
}

func (p *tab) clickOn(element string) {
	p.t.Helper()
	p.wait("a click on "+element, func() bool {
		point := eval[[]float64](p, "test.aim("+element+")")
		if point != nil {
			p.do(chromedp.MouseClickXY(point[0], point[1]))
		}
		return point != nil && p.is("test.hit")
	})
	p.clicks++
}

func (p *tab) keys(keys string, options ...chromedp.KeyOption) {
	p.t.Helper()
	p.do(chromedp.KeyEvent(keys, options...))
}

// fill replaces the content of a field by typing.
func (p *tab) fill(name, value string) {
	p.t.Helper()
	p.clickOn(script(`(test.$("dialog[open]") ?? document).querySelector(%s)`, "[name="+name+"]"))
	eval[chromedp.Void](p, "document.activeElement.select()")
	p.keys(kb.Backspace + value)
}

// filter is fill for a field that the list of jobs has folded away.
func (p *tab) filter(name, value string) {
	p.t.Helper()
	p.unfold()
	p.fill(name, value)
}

func (p *tab) unfold() {
	p.t.Helper()
	p.until(`test.settled() && test.$("#finder")`)
	if p.is(`test.$("#finder").hidden`) {
		p.click("main", "Filters")
	}
}

// load opens an address as a new page.
func (p *tab) load(address string) {
	p.t.Helper()
	p.do(chromedp.Navigate(address))
}

// visit goes to a fragment, and waits until its view is shown.
func (p *tab) visit(fragment string) {
	p.t.Helper()
	eval[chromedp.Void](p, script(`new Promise((done) => {
		addEventListener("hashchange", () => done(), {once: true});
		const before = location.href;
		location.hash = %s;
		if (location.href === before) dispatchEvent(new Event("hashchange"));
	})`, fragment))
	p.until("test.settled()")
}

// refresh makes the web UI refresh now, as it does when its tab is shown again.
func (p *tab) refresh() {
	p.t.Helper()
	p.until("test.settled()")
	eval[chromedp.Void](p, `document.dispatchEvent(new Event("visibilitychange"))`)
	p.until("test.settled()")
}

// pass lets the timers of the web UI run ahead by d. Afterwards they stand still, until pass is called again.
func (p *tab) pass(d time.Duration) {
	p.t.Helper()
	expired := func() int {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.expired
	}
	before := expired()
	p.spent = true
	call(p, emulation.SetVirtualTimePolicy, emulation.SetVirtualTimePolicyParams{
		Policy: emulation.VirtualTimePolicyPauseIfNetworkFetchesPending, Budget: new(float64(d.Milliseconds())),
	})
	p.wait("virtual time", func() bool { return expired() > before })
}

func (p *tab) prefer(scheme string) {
	call(p, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
	})
}

func (p *tab) phone() {
	p.do(chromedp.EmulateViewport(360, 740, chromedp.EmulateMobile, chromedp.EmulatePortrait))
}

// download clicks a button, and returns name and content of the file that the browser saves.
func (p *tab) download(label string) (name string, content []byte) {
	p.t.Helper()
	dir := p.t.TempDir()
	_, err := chromedp.CallBrowser(p.ctx, browser.SetDownloadBehavior, browser.SetDownloadBehaviorParams{
		Behavior: "allow", DownloadPath: dir, BrowserContextID: chromedp.FromContext(p.ctx).BrowserContextID,
	})
	p.check(err)
	p.click("", label)
	p.wait("a download", func() bool {
		files, _ := os.ReadDir(dir)
		if len(files) != 1 || strings.HasSuffix(files[0].Name(), ".crdownload") || strings.HasPrefix(files[0].Name(), ".") {
			return false
		}
		name = files[0].Name()
		content, _ = os.ReadFile(filepath.Join(dir, name))
		return len(content) > 0
	})
	return name, content
}

// picture saves a screenshot, if the flag asks for them.
func (p *tab) picture(name string) {
	p.t.Helper()
	if *screenshots == "" {
		return
	}
	png, err := chromedp.Run(p.ctx, chromedp.FullScreenshot(100))
	p.check(err)
	p.check(os.MkdirAll(*screenshots, 0o755))
	p.check(os.WriteFile(filepath.Join(*screenshots, name+".png"), png, 0o644))
}
