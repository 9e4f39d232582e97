package offsite_test

// Goal: only a start with Wait takes over from a running broker, and a start after a crash serves at once. Method: cross the owner, the
// directory of a second instance without Wait, and outages that swallow requests, in virtual time. A restore must have just the jobs of
// the owner.

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

const (
	entries = "lease/"
	beat    = 10 * time.Second
	silence = 24 * time.Second
)

// swallow makes the requests of h go unanswered for d.
func (h *host) swallow(d time.Duration) {
	end := time.Now().Add(d)
	h.bucket.SetRule(func(buckettest.Request) buckettest.Fate {
		if time.Now().Before(end) {
			return buckettest.Fate{Fault: buckettest.Hangs}
		}
		return buckettest.Fate{Takes: roundTrip}
	})
}

// hasWritten reports whether h has added anything but probes to its store.
func (h *host) hasWritten() bool {
	for _, c := range h.bucket.Changes() {
		if c.By == h.bucket && !strings.HasPrefix(c.Name, "probe") {
			return true
		}
	}
	return false
}

// secondDisks are the ways in which a second instance gets its directory.
var secondDisks = map[string]func(owner, second *host){
	"empty":    func(_, _ *host) {},
	"copy":     func(owner, second *host) { second.disk = owner.copyOfDisk() },
	"restored": func(_, second *host) { require.NoError(second.t, second.restore(latest)) },
}

// checkSecond starts a second instance without Wait beside h, calls outage, and judges the minute after that has ended.
func (h *host) checkSecond(disk string, phase time.Duration, outage func(second *host) time.Duration) {
	t := h.t
	h.start("a").catchUp()
	elapse(beat + phase)
	second := h.another()
	second.opts.Offsite.Wait = false
	secondDisks[disk](h, second)
	opened := begin(second.open)
	elapse(time.Millisecond)
	length := outage(second)
	err := <-opened
	if disk != "empty" {
		require.NoError(t, err)
		second.send("of the second instance")
	}
	elapse(length + time.Minute)
	if err == nil {
		require.False(t, second.Health().Ready)
		require.ErrorIs(t, second.Publish(ctx, job("kept", "refused")), bourse.ErrForeignDir)
		err = second.Close()
	}
	if length < beat || disk != "empty" { // Otherwise the start may have given up on the store.
		require.ErrorIs(t, err, bourse.ErrForeignDir)
	}
	require.Error(t, err)
	require.False(t, second.hasWritten())
	h.send("b")
	h.stop()
	require.Equal(t, []string{"a", "b"}, h.backedUp())
	require.Equal(t, []string{"a", "b"}, h.start().jobs())
}

// The default size has every seventh case.
func TestSecondInstanceWithoutWait(t *testing.T) {
	every, n := testenv.Size(testenv.Quick(31, 7), 1), 0
	for _, disk := range []string{"empty", "copy", "restored"} {
		for length := time.Duration(0); length <= 2*silence; length += time.Second {
			for _, hit := range []string{"owner", "second", "all"} {
				n++
				// An owner that alone is silent for long cannot be told from one that has crashed.
				if hit == "owner" && length > 8*time.Second || n%every != 0 && (length > 0 || hit != "all") {
					continue
				}
				phase := time.Duration(n) * 1300 * time.Millisecond % beat
				t.Run(fmt.Sprintf("%s/%s/%v", disk, hit, length), func(t *testing.T) {
					inBothModes(t, func(_ *testing.T, h *host) {
						h.checkSecond(disk, phase, func(second *host) time.Duration {
							if hit != "second" {
								h.swallow(length)
							}
							if hit != "owner" {
								second.swallow(length)
							}
							return length
						})
					})
				})
			}
		}
	}
}

func TestHeartbeatNeedsNoConditionalWrite(t *testing.T) {
	inBubble(t, false, func(_ *testing.T, h *host) {
		overwrites := buckettest.Always(buckettest.Fate{Fault: buckettest.Overwrites})
		h.bucket.SetRule(overwrites)
		h.checkSecond("copy", 0, func(second *host) time.Duration {
			second.bucket.SetRule(overwrites)
			return 0
		})
	})
}

func TestALapsedHeartbeatStopsNothing(t *testing.T) {
	inBubble(t, false, func(t *testing.T, h *host) {
		h.start("a").bucket.SetRule(only(buckettest.Create, entries, buckettest.Fate{Fault: buckettest.Hangs}))
		elapse(10 * time.Minute)
		h.send("b")
		h.catchUp()
		require.True(t, h.Health().Ready)
		d, err := h.Get(ctx, "kept")
		require.NoError(t, err)
		require.Equal(t, "a", d.ID)
		require.Equal(t, []string{"a", "b"}, h.backedUp())
	})
}

func TestAStartAfterACrashServesAtOnceAndUploadsAfterTheSilence(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.start("a").bucket.SetRule(only(buckettest.Create, entries, buckettest.Fate{Takes: time.Minute}))
		elapse(beat + time.Second)
		h.cutPower() // The last sign of life is still on its way.
		h.opts.Offsite.Wait = false
		began := time.Now()
		h.start("b")
		require.Zero(t, time.Since(began))
		elapse(silence - time.Second)
		require.False(t, h.hasWritten())
		h.catchUp()
		require.Less(t, time.Since(began), 2*silence+4*time.Second)
		require.Equal(t, []string{"a", "b"}, h.backedUp())
	})
}

func TestAShortRunAfterACrashClosesItsBackup(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		inMode(false, killed)(h)
		inMode(false, func(h *host) { h.start("c").stop() })(h)
		began := time.Now()
		require.Equal(t, []string{"a", "b", "c"}, h.another().start().jobs())
		require.Less(t, time.Since(began), time.Second, "a start after a clean close waits for no silence")
	})
}

func TestAStartWithWaitTakesOverFromAHeartbeat(t *testing.T) {
	inBubble(t, false, func(t *testing.T, h *host) {
		h.start("a").catchUp()
		next := h.another()
		next.opts.Offsite.Wait = true
		require.NoError(t, next.restore(latest))
		next.start("b")
		elapse(beat + time.Second)
		h.checkReplaced() // It has noticed that while idle.
		elapse(time.Minute)
		next.send("c")
		require.Equal(t, []string{"a", "b", "c"}, h.backedUp())
	})
}

func TestAStartWithWaitDuringTheDownloadIsLeftAlone(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		h.start("a").churn(2 * int(small.BaseBytes))
		h.stop()
		second := h.another()
		second.opts.Offsite.Wait = false
		paused := newGate(second.bucket, buckettest.Read, bases)
		opened := begin(second.open)
		<-paused.reached
		h.start("b")
		paused.open()
		require.ErrorIs(t, <-opened, bourse.ErrForeignDir)
		h.send("c")
	})
}
