package durable_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/boursetest"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: once a handler has gone on from a failed step, later runs take the same branch, and one that only reports the failure still gets
// the step retried. Method: steps whose results are scripted, and a list of all their calls.

var errDown = errors.New("the service is down")

// script runs steps. Each fails with the errors that are listed for it, and then succeeds.
type script struct {
	fails map[string][]error
	calls []string
}

func (s *script) step(ctx context.Context, r *durable.Run, name string) error {
	_, err := durable.Step(ctx, r, name, func(context.Context) (ok bool, err error) {
		s.calls = append(s.calls, name)
		if left := s.fails[name]; len(left) > 0 {
			err = left[0]
			s.fails[name] = left[1:]
		}
		return true, err
	})
	return err
}

func nap(ctx context.Context, r *durable.Run) error { return durable.Sleep(ctx, r, "nap", time.Hour) }

func TestBranchesAfterAFailedStep(t *testing.T) {
	declined, thrice := bourse.Reject(errors.New("declined")), []error{errDown, errDown, errDown}
	type program = func(ctx context.Context, r *durable.Run, step func(string) error) error
	secondCard := func(then func(context.Context, *durable.Run, func(string) error) error) program {
		return func(ctx context.Context, r *durable.Run, step func(string) error) error {
			if step("first") != nil {
				if err := step("second"); err != nil {
					return err
				}
			}
			return then(ctx, r, step)
		}
	}
	report := func(wrap func(error) error) program {
		return func(_ context.Context, _ *durable.Run, step func(string) error) error {
			if err := step("pay"); err != nil {
				return errors.Join(step("report"), wrap(err))
			}
			return nil
		}
	}
	asIs := func(err error) error { return err }
	unrelated, largeCalls := []error{errors.New("no database")}, 0
	for name, c := range map[string]struct {
		run         program
		fails       map[string][]error
		calls, note string // without a note the job is done
	}{
		"a second card, and a sleep": {secondCard(func(ctx context.Context, r *durable.Run, _ func(string) error) error { return nap(ctx, r) }),
			map[string][]error{"first": {declined}}, "first second", ""},
		"a later step fails alike": {secondCard(func(_ context.Context, _ *durable.Run, step func(string) error) error { return step("mail") }),
			map[string][]error{"first": {errDown}, "second": {errDown}, "mail": {errDown}}, "first second second mail mail", ""},
		"an unrelated error": {secondCard(func(context.Context, *durable.Run, func(string) error) (err error) {
			err = errors.Join(unrelated...)
			unrelated = nil
			return err
		}), map[string][]error{"first": {errors.New("data")}}, "first second", ""},
		"a report":             {report(asIs), map[string][]error{"pay": {errDown, errDown}}, "pay report pay pay", ""},
		"a report of text":     {report(func(err error) error { return errors.New("pay: " + err.Error()) }), map[string][]error{"pay": {errDown}}, "pay report pay", ""},
		"reports end":          {report(asIs), map[string][]error{"pay": thrice}, "pay report pay pay", "the service is down"},
		"a report of a Reject": {report(asIs), map[string][]error{"pay": {declined}}, "pay report", "declined"},
		"gathered errors": {func(_ context.Context, _ *durable.Run, step func(string) error) error {
			return errors.Join(step("a"), step("b"), step("c"), step("d"))
		}, map[string][]error{"a": {errDown}, "c": {errDown}}, "a b c d a c", ""},
		"a repeat at once": {func(ctx context.Context, r *durable.Run, step func(string) error) error {
			for range 2 {
				if step("pay") == nil {
					return nil
				}
			}
			return errors.Join(step("remind"), nap(ctx, r))
		}, map[string][]error{"pay": {errDown, errDown}}, "pay pay remind", ""},
		"a repeat after a sleep": {func(ctx context.Context, r *durable.Run, step func(string) error) error {
			for i := 0; step("pay") != nil; i++ {
				if err := durable.Sleep(ctx, r, fmt.Sprint("backoff ", i), time.Hour); err != nil {
					return err
				}
			}
			return nap(ctx, r)
		}, map[string][]error{"pay": thrice}, "pay pay pay pay", ""},
		"compensation has its own retries": {func(_ context.Context, r *durable.Run, step func(string) error) error {
			err := step("ship")
			if err == nil || step("report") != nil || !r.Delivery().LastAttempt() {
				return err
			}
			for _, name := range []string{"refund", "apologize"} {
				if err := step(name); err != nil {
					return err
				}
			}
			return err
		}, map[string][]error{"ship": thrice, "refund": thrice[1:], "apologize": {errDown}},
			"ship report ship ship refund refund refund apologize apologize", `step "ship" has failed for good`},
		"== takes another branch": {func(ctx context.Context, r *durable.Run, step func(string) error) error {
			if err := step("first"); err == errDown { //nolint:errorlint // the mistake under test
				return errors.Join(step("second"), nap(ctx, r))
			}
			return step("give up")
		}, map[string][]error{"first": {errDown}}, "first second", "== and type switches"},
		"== ends the run": {func(ctx context.Context, r *durable.Run, step func(string) error) error {
			if err := step("first"); err == errDown { //nolint:errorlint // the mistake under test
				return errors.Join(step("second"), nap(ctx, r))
			}
			return nil
		}, map[string][]error{"first": {errDown}}, "first second", "== and type switches"},
		"a value that is too large": {func(ctx context.Context, r *durable.Run, step func(string) error) error {
			_, err := durable.Step(ctx, r, "large", func(context.Context) (string, error) {
				largeCalls++
				return strings.Repeat("v", durable.ValueBytesLimit), nil
			})
			if !errors.Is(err, bourse.ErrInvalid) || largeCalls > 1 {
				return step("unexpected")
			}
			return errors.Join(step("report"), nap(ctx, r))
		}, nil, "report", ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := &script{fails: c.fails}
			b := start(t, func(ctx context.Context, r *durable.Run) error {
				return c.run(ctx, r, func(name string) error { return s.step(ctx, r, name) })
			})
			b.RunAll()
			require.Equal(t, c.calls, strings.Join(s.calls, " "))
			end := status(t, b.Broker, "job")
			require.Equal(t, c.note == "", end.State == bourse.JobDone, end.Note)
			require.Contains(t, end.Note, c.note)
		})
	}
}

func TestAReplayRetriesAReportedFailure(t *testing.T) {
	s := &script{fails: map[string][]error{"pay": {errDown, errDown, errDown}}}
	b := start(t, func(ctx context.Context, r *durable.Run) error {
		err := s.step(ctx, r, "pay")
		if err != nil {
			require.NoError(t, s.step(ctx, r, "report"))
		}
		return err
	})
	b.RunAll()
	replay(t, b)
	b.RunAll()
	b.RequireEmpty()
	require.Equal(t, "pay report pay pay pay", strings.Join(s.calls, " "))
}

func replay(t *testing.T, b *boursetest.Broker) {
	t.Helper()
	b.Clock.Advance(0)
	done, err := b.Replay(t.Context(), bourse.ParkingQueue, bourse.ReplayOptions{})
	require.NoError(t, err)
	require.Equal(t, 1, done.Moved)
}

type Details struct{ Status int }

type cardError struct {
	*Details
	Code   string
	Secret string
	Retry  bool
	Large  string
	hidden int
}

func (e *cardError) Error() string { return "card: " + e.Code }

func TestStoredErrorsMatchLikeTheOriginals(t *testing.T) {
	card := &cardError{Details: &Details{402}, Code: "expired\xff", Secret: "4242", Retry: true, Large: strings.Repeat("x", 5000), hidden: 1}
	timeout := &url.Error{Op: "Post", URL: "https://pay.example.com", Err: os.ErrDeadlineExceeded}
	original := bourse.RetryAfter(fmt.Errorf("pay: %w", errors.Join(card, errDown, timeout, syscall.ENOENT)), time.Minute)
	s := &script{fails: map[string][]error{"pay": {original}, "long": {errors.New(strings.Repeat("\x00", 9000))}, "nil": {(*cardError)(nil)}}}
	var stored error
	b := start(t, func(ctx context.Context, r *durable.Run) error {
		stored = s.step(ctx, r, "pay")
		require.Error(t, s.step(ctx, r, "long"))
		require.Error(t, s.step(ctx, r, "nil"))
		if err := await(ctx, r, time.Hour); !errors.Is(err, durable.ErrTimeout) {
			return err
		}
		return nil
	})
	b.RunUntilAwait("orders", "job", "approval")
	shown := status(t, b.Broker, "job").Journal[0]
	require.Equal(t, bourse.EntryFailed, shown.Kind)
	require.Contains(t, string(shown.Value), "card: expired")
	require.NotContains(t, string(shown.Value), "4242")
	b.RunAll()
	b.RequireEmpty()

	require.Len(t, s.calls, 3)
	require.IsNotType(t, original, stored)
	require.Equal(t, strings.ToValidUTF8(original.Error(), "\uFFFD"), stored.Error())
	for _, sentinel := range []error{errDown, syscall.ENOENT, fs.ErrNotExist, os.ErrDeadlineExceeded} {
		require.ErrorIs(t, stored, sentinel)
	}
	for _, other := range []error{errors.New("other"), syscall.EIO, fs.ErrExist, context.Canceled} {
		require.NotErrorIs(t, stored, other)
	}
	gotCard, _ := errors.AsType[*cardError](stored)
	require.Equal(t, &cardError{Details: &Details{402}, Code: card.Code, Secret: "4242", Retry: true}, gotCard)
	gotURL, _ := errors.AsType[*url.Error](stored)
	require.Equal(t, timeout.Error(), gotURL.Error())
	gotNet, _ := errors.AsType[net.Error](stored)
	require.True(t, gotNet.Timeout())
	errno, _ := errors.AsType[syscall.Errno](stored)
	require.Equal(t, syscall.ENOENT, errno)
}

func TestRetryAfterSurvivesInAStoredError(t *testing.T) {
	s := &script{fails: map[string][]error{"pay": {bourse.RetryAfter(errDown, 5*time.Hour)}}}
	runs := start(t, func(ctx context.Context, r *durable.Run) error {
		err := s.step(ctx, r, "pay")
		if err != nil {
			return errors.Join(nap(ctx, r), err)
		}
		return nil
	}).RunAll()
	require.Len(t, runs, 3)
	require.Equal(t, 5*time.Hour, runs[2].At.Sub(runs[1].At))
}

func TestAShutdownStartsNoOtherBranch(t *testing.T) {
	brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{orders}, func(t *testing.T, b *bourse.Broker) {
		work, stop := context.WithCancel(t.Context())
		s := &script{}
		h := handler(func(ctx context.Context, r *durable.Run) error {
			_, err := durable.Step(ctx, r, "first", func(ctx context.Context) (bool, error) {
				if work.Err() != nil {
					return true, nil
				}
				stop()
				<-ctx.Done()
				return false, ctx.Err()
			})
			if err != nil {
				return s.step(context.WithoutCancel(ctx), r, "second")
			}
			return nil
		})
		enqueue(t, b, "job")
		require.NoError(t, b.WorkOne(work, "orders", h, bourse.WorkOptions{}))
		synctest.Wait()
		require.Empty(t, status(t, b, "job").Journal)
		require.NoError(t, b.WorkOne(t.Context(), "orders", h, bourse.WorkOptions{}))
		end := status(t, b, "job")
		require.Equal(t, []any{bourse.JobDone, 1, 0}, []any{end.State, end.Attempt, len(s.calls)})
	})
}

func TestFailuresHaveALimitOfTheirOwn(t *testing.T) {
	testenv.NotQuick(t)
	calls := 0
	b := start(t, func(ctx context.Context, r *durable.Run) error {
		for {
			_, err := durable.Step(ctx, r, fmt.Sprint(calls), func(context.Context) (int, error) {
				calls++
				return 0, errors.New(strings.Repeat("e", 300))
			})
			if errors.Is(err, bourse.ErrInvalid) {
				return err
			}
		}
	})
	require.Len(t, b.RunAll(), 1)
	require.Contains(t, status(t, b.Broker, "job").Note, "failures and versions")
	require.Greater(t, calls, durable.MaxEntries)
}
