package timing

import (
	"testing"
	"time"
)

// Other packages rely on this order. For example, a lease must outlast the time in which a node notices that it is cut off.
func TestTimeoutsKeepTheirOrder(t *testing.T) {
	for _, rtt := range []time.Duration{time.Millisecond, 50 * time.Millisecond, time.Second, time.Minute} {
		d := Timeouts{RTT: rtt}
		ordered := d.Election() < d.Transfer() && d.Transfer() < d.Request() && d.Request() <= d.Leaderless() &&
			d.Leaderless() < d.Lease() && d.Lease() < d.Admission()
		if !ordered || d.Lease() < MinLease {
			t.Errorf("RTT %v: election %v, transfer %v, request %v, leaderless %v, lease %v, admission %v",
				rtt, d.Election(), d.Transfer(), d.Request(), d.Leaderless(), d.Lease(), d.Admission())
		}
	}
}

func TestSuspendMeterAsksOnlyAfterAJump(t *testing.T) {
	total, calls := time.Minute, 0
	meter := NewSuspendMeter(func() time.Duration {
		calls++
		return total
	})
	total = time.Hour
	for _, step := range []struct {
		what        string
		ahead, want time.Duration
		calls       int
	}{
		{"drift", 50 * time.Millisecond, time.Minute, 1},
		{"a jump", time.Hour, time.Hour, 2},
		{"no further jump", time.Hour, time.Hour, 2},
		{"the wall clock is set back", 0, time.Hour, 3},
	} {
		if got := meter.At(step.ahead); got != step.want || calls != step.calls {
			t.Errorf("%s: %v after %d calls, want %v after %d", step.what, got, calls, step.want, step.calls)
		}
	}
}
