package cli

// Goal: the CLI shows durable jobs as text, and sends them the value that the user means, wherever the broker is.

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/test/ordertest"
)

func (p testBroker) signalOf(id, name string) (value string) {
	p.with(func(b *bourse.Broker) { value = ordertest.Signal(p.t, b, id, name) })
	return value
}

func TestDurableJobs(t *testing.T) {
	everywhere(t, func(t *testing.T, p testBroker) {
		p.with(func(b *bourse.Broker) { ordertest.Fill(t, b, 0) })
		status := p.ok("status", "orders", ordertest.Awaiting)
		require.Regexp(t, `suspended +awaits the signal "approval" until 2`, status)
		require.Regexp(t, `step +charge +`+ordertest.Charge+`\n.*timed out +coupon +-\n.*awaiting signal +approval +until 2.*\n`+
			`.*stored signal +"<img src=x>\\u202e" +"<b>\\u009b2J\\u202e"\n$`, status)
		require.Regexp(t, `suspended \(sleeps in "cool-off" until 2.*\n.*suspended \(awaits .*\n.* delayed .* later `, p.ok("browse", "orders"))
		require.Contains(t, p.ok("find", ordertest.Dead), `ready (after "charge")`)
		require.Regexp(t, `step +charge +`+ordertest.Charge, p.ok("browse", bourse.ParkingQueue, "-seq", "2"))
		require.Regexp(t, `(?s)state +dead\n.*step +charge +`+ordertest.Charge, p.ok("status", "orders", ordertest.Dead))
		require.Regexp(t, `(?s) suspended\n.*orders [^\n]* 2\n`, p.ok("stats"))
		require.Contains(t, p.ok("top", "-count", "1", "-sort", "suspended"), "(2 suspended)")
		if !isURL(p.at) {
			dumped := p.ok("dump")
			require.Contains(t, dumped, `"value":`+ordertest.Charge)
			require.NotContains(t, dumped, "\u009b")
		}
		p.fails("3 messages of orders, including 2 suspended jobs", "purge", "orders")
		require.Contains(t, p.ok("cancel", "orders", "-all", "-dry-run"), "3 messages would be cancelled, including 2 suspended jobs")

		for range 2 {
			require.Contains(t, p.ok("signal", "orders", ordertest.Awaiting, "approval", "true"), `signal "approval" sent to shop/17`)
		}
		require.Equal(t, "true", p.signalOf(ordertest.Awaiting, "approval"))
		p.fails("another value", "signal", "orders", ordertest.Awaiting, "approval", "false")
		p.fails("there is no job", "signal", "orders", "other", "go", "1")
		p.fails("replay it first", "signal", "orders", ordertest.Dead, "go", "1")
		p.fails("keeps no status", "signal", "jobs", "first", "go", "1")
		require.Equal(t, "3 messages purged, including 1 suspended job\n", p.ok("purge", "orders", "-all"))
	})
}

func TestFailedStepsAndWaitsForSeveralSignals(t *testing.T) {
	p := running(t, t.TempDir())
	ctx := t.Context()
	require.NoError(t, p.b.Declare(ctx, bourse.Queue{Name: "orders", Status: bourse.StatusMemory{Window: time.Hour}}))
	require.NoError(t, p.b.Publish(ctx, bourse.Message{RoutingKey: "orders", ID: "17", GroupID: "acme"}))
	d, err := p.b.Get(ctx, "orders")
	require.NoError(t, err)
	require.NoError(t, durable.Handler(func(ctx context.Context, r *durable.Run, _ int) error {
		_, _ = durable.Step(ctx, r, "card", func(context.Context) (int, error) { return 0, errors.New("declined") })
		_, _, err := durable.AwaitAny[bool](ctx, r, "answer", time.Hour, "approve", "cancel")
		return err
	})(ctx, 0, d))
	require.Regexp(t, `(?s)awaits one of the signals \["approve" "cancel"\].*failed step +card +"declined".*answer \(approve, cancel\)`,
		p.ok("status", "orders", "17"))
	require.Regexp(t, `suspended\nacme +0 .* 1\n`, p.ok("groups", "orders", "acme"))
}

func TestSignalThatWasAlreadyTaken(t *testing.T) {
	p := running(t, t.TempDir())
	require.NoError(t, p.b.Declare(ctx, bourse.Queue{Name: "orders", Status: bourse.StatusMemory{Window: time.Hour}}))
	require.NoError(t, p.b.Publish(ctx, bourse.Message{RoutingKey: "orders", ID: "17"}))
	p.ok("signal", "orders", "17", "add", "1")
	p.ok("signal", "orders", "17", "add", "1")
	d, err := p.b.Get(ctx, "orders")
	require.NoError(t, err)
	require.NoError(t, durable.Handler(func(ctx context.Context, r *durable.Run, _ int) error {
		_, _, _ = durable.AwaitAny[int](ctx, r, "first", time.Hour, "add")
		_, _, err := durable.AwaitAny[int](ctx, r, "second", time.Hour, "add")
		return err
	})(ctx, 0, d))
	p.fails("already taken", "signal", "orders", "17", "add", "1")
	api := served(t, admin.Handler(p.b, admin.Options{BehindLogin: true}))
	testBroker{t: t, at: api}.fails("already taken", "signal", "orders", "17", "add", "1")
	p.ok("signal", "orders", "17", "add", "2")
}

func TestSignalInput(t *testing.T) {
	p := running(t, t.TempDir())
	ordertest.Fill(t, p.b, 0)
	file := saved(t, "\uFEFF{\n \"id\": 18446744073709551617\n}\n")
	for name, c := range map[string]struct {
		in, want string
		args     []string
	}{
		"word":     {want: `"approved"`, args: []string{"approved"}},
		"words":    {want: `"looks fine"`, args: []string{"looks fine"}},
		"quoted":   {want: `"yes"`, args: []string{`"yes"`}},
		"string":   {want: `"true"`, args: []string{"-string", "true"}},
		"negative": {want: `-1.50`, args: []string{"--", "-1.50"}},
		"file":     {want: `{"id":18446744073709551617}`, args: []string{"-file", file}},
		"stdin":    {want: `[1,2]`, in: "[1, 2]\n"},
	} {
		status, _, errs := p.run(c.in, append([]string{"signal", "orders", "later", name}, c.args...)...)
		require.Equal(t, exitOK, status, errs)
		require.Equal(t, c.want, p.signalOf("later", name))
	}
	require.NotContains(t, p.ok("signal", "orders", "later", "escape", "a\u009b2J"), "\u009b")

	send := []string{"signal", "orders", "later", "refused"}
	for _, doubtful := range []string{"True", "yes", "NO", "007", "1,5", "{approved: true}", "'a'", `"open`, "", "-", "@a.json", file} {
		p.fails("pass -string", append(send, doubtful)...)
	}
	p.fails("the input is empty", send...)
	p.fails("needs double quotes", append(send, "-file", saved(t, "approved"))...)
	p.fails("not JSON at line 3", append(send, "-file", saved(t, "{\n\"a\": 1,\n}\n"))...)
	p.fails("UTF-8", append(send, "-file", saved(t, "\xff\xfe1\x00"))...)
	p.fails("not both", append(send, "1", "-file", file)...)
	p.fails("-string needs VALUE", append(send, "-string", "-file", file)...)
	p.fails("ValueBytesLimit", append(send, strings.Repeat("x", durable.ValueBytesLimit))...)
	require.Empty(t, p.signalOf("later", "refused"))
}
