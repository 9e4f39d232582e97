package bourse

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/patience"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: a schedule fires when its expression and its time zone say, over every change of the clocks, and catch-up chooses
// what it says among the missed. Method: years of real minutes, each of which is asked what the clock on the wall shows, and
// expressions that are matched field by field; the decisions in a table.

// civil is the minute that a clock on the wall shows, counted as if the wall were in UTC.
func civil(t time.Time) int64 {
	return time.Date(t.Year(), t.Month(), t.Day(), t.Hour(), t.Minute(), 0, 0, time.UTC).Unix() / 60
}

// cronFields is an expression of five fields, each *, or a list of numbers and ranges, with a step: which values match.
type cronFields struct {
	match          [5][60]bool
	days, weekdays bool // the field does not start with *
	hourly         bool
}

func newCronFields(expression string) (f cronFields) {
	lowest, highest := []int{0, 0, 1, 1, 0}, []int{59, 23, 31, 12, 6}
	fields := strings.Fields(expression)
	for i, field := range fields {
		for part := range strings.SplitSeq(field, ",") {
			span, by, stepped := strings.Cut(part, "/")
			low, high, ranged := strings.Cut(span, "-")
			from, to, step := lowest[i], highest[i], 1
			if low != "*" {
				from, _ = strconv.Atoi(low)
				if !stepped {
					to = from
				}
			}
			if ranged {
				to, _ = strconv.Atoi(high)
			}
			if stepped {
				step, _ = strconv.Atoi(by)
			}
			for v := from; v <= to; v += step {
				if i == 4 {
					f.match[i][v%7] = true // 7 is Sunday, too
				} else {
					f.match[i][v] = true
				}
			}
		}
	}
	f.days, f.weekdays, f.hourly = fields[2][0] != '*', fields[4][0] != '*', fields[1] == "*"
	return f
}

func (f *cronFields) matches(minute int64) bool {
	if !f.match[0][minute%60] || !f.match[1][minute/60%24] {
		return false
	}
	t := time.Unix(minute*60, 0).UTC()
	day, weekday := f.match[2][t.Day()], f.match[4][t.Weekday()]
	days := day && weekday
	if f.days && f.weekdays { // both are given: either will do
		days = day || weekday
	}
	return days && f.match[3][t.Month()]
}

// expected are the ticks of an expression in real minutes from a time, by what the clock on the wall shows in each.
func expected(expression string, from instant, shows []int64) (all []instant) {
	f := newCronFields(expression)
	shown := shows[0] - 1
	for i, c := range shows {
		hit := false
		if f.hourly { // every hour that passes
			hit = f.matches(c)
		} else { // every time that is shown for the first time, or passed over
			for x := shown + 1; x <= c; x++ {
				hit = hit || f.matches(x)
			}
			shown = max(shown, c)
		}
		if hit {
			all = append(all, from+instant(i)*instant(time.Minute))
		}
	}
	return all
}

var zonesAndYears = []struct {
	zone string
	year int
	why  string
}{
	{"UTC", 2028, "a leap year"},
	{"America/New_York", 2030, "an hour at two"},
	{"Europe/Berlin", 2030, "an hour at two and at three"},
	{"Australia/Lord_Howe", 2030, "half an hour"},
	{"America/Sao_Paulo", 2018, "an hour at midnight"},
	{"Pacific/Apia", 2011, "a whole day is missing"},
	{"Asia/Kolkata", 2030, "half an hour off"},
	{"Africa/Casablanca", 2031, "four changes"},
}

func TestTimetableOverAYear(t *testing.T) {
	expressions := []string{
		"0 * * * *", "30 2 * * *", "15,45 1-3 * * *", "0 0 * * *", "*/20 */6 * * *", "59 23 31 12 *", "30 2 * 3,10,11 0", "5 1 29 2 *",
		"0 12 13 * 5", "10 * 25-31 * *", "0 0,1,2,3 * * *", "30 0 1-7 * *",
		"0 5 * * 7", "0 5 * * 5-7", "0 5 * 7 2,7", "0 5 7 * 1-7/3", "0 5 7 * */2",
	}
	total := 0
	for _, c := range zonesAndYears[:patience.Size(2, len(zonesAndYears))] {
		loc, err := time.LoadLocation(c.zone)
		require.NoError(t, err)
		from, to := time.Date(c.year, 1, 1, 0, 0, 0, 0, loc), time.Date(c.year+1, 1, 1, 0, 0, 0, 0, loc)
		var shows []int64
		for t := from; t.Before(to); t = t.Add(time.Minute) {
			shows = append(shows, civil(t))
		}
		for _, expression := range expressions {
			tt, bad := newFireTimes(machine.Schedule{Cron: expression, TimeZone: c.zone}, 0)
			require.Nil(t, bad)
			want := expected(expression, instant(from.UnixNano()), shows)
			at := instant(from.UnixNano()) - 1
			for i, tick := range want {
				require.Equal(t, time.Unix(0, int64(tick)).In(loc), time.Unix(0, int64(tt.after(at))).In(loc),
					"%s in %s (%s): tick %d after %v",
					expression, c.zone, c.why, i, time.Unix(0, int64(at)).In(loc))
				at = tick
			}
			require.GreaterOrEqual(t, tt.after(at), instant(to.UnixNano()))
			total += len(want)

			// From anywhere in between, and backwards.
			if len(want) == 0 {
				continue
			}
			rng := rand.New(rand.NewPCG(1, uint64(len(want))))
			for range 50 {
				i := rng.IntN(len(want))
				limit := want[i] + instant(rng.Int64N(int64(30*time.Minute)))
				last := i
				for last+1 < len(want) && want[last+1] <= limit {
					last++
				}
				require.Equal(t, want[last], tt.lastUntil(instant(from.UnixNano())-1, limit), "%s in %s", expression, c.zone)
				require.Equal(t, min(last, 99)+1, tt.count(want[max(last-99, 0)], limit, len(want)))
				if limit < want[last] && last > 0 {
					require.Equal(t, want[last], tt.after(limit))
				}
			}
		}
	}
	t.Logf("%d ticks", total)
}

func TestTimetableSpelling(t *testing.T) {
	start := instant(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano())
	for _, row := range []struct {
		cron string
		want time.Duration // from start to the first tick
	}{
		{"@hourly", time.Hour}, {"@daily", 24 * time.Hour}, {"@midnight", 24 * time.Hour}, {"@weekly", 5 * 24 * time.Hour},
		{"@monthly", 31 * 24 * time.Hour}, {"@yearly", 365 * 24 * time.Hour}, {"@annually", 365 * 24 * time.Hour},
		{"* * * * *", time.Minute}, {"*/10 * * * * *", 10 * time.Second}, {"30 5 * * * *", 5*time.Minute + 30*time.Second},
		{"0 9 * * MON", 6*24*time.Hour + 9*time.Hour}, {"0 0 1 feb *", 31 * 24 * time.Hour}, {"0 0 29 2 *", (365*2 + 31 + 28) * 24 * time.Hour},
	} {
		tt, bad := newFireTimes(machine.Schedule{Cron: row.cron}, 0)
		require.Nil(t, bad, row.cron)
		require.Equal(t, row.want, time.Duration(tt.after(start)-start), row.cron)
	}
	for _, row := range []struct{ cron, zone, field string }{
		{"", "", "Schedule.Cron"}, {"* * * *", "", "Schedule.Cron"}, {"* * * * * * *", "", "Schedule.Cron"}, {"60 * * * *", "", "Schedule.Cron"},
		{"* 24 * * *", "", "Schedule.Cron"}, {"a * * * *", "", "Schedule.Cron"}, {"*/0 * * * *", "", "Schedule.Cron"},
		{"5-1 * * * *", "", "Schedule.Cron"}, {"@never", "", "Schedule.Cron"}, {"@every 1h", "", "Schedule.Cron"}, {"@", "", "Schedule.Cron"},
		{"TZ=UTC * * * * *", "", "Schedule.Cron"}, {"CRON_TZ=UTC * * * * *", "", "Schedule.Cron"}, {"TZ=", "", "Schedule.Cron"},
		{"* * * * *", "Mars/Phobos", "Schedule.TimeZone"}, {"* * * * *", "Local", "Schedule.TimeZone"},
		{"* * * * *", "../UTC", "Schedule.TimeZone"}, {"* * * * *", "EST5EDT4", "Schedule.TimeZone"},
	} {
		_, bad := newFireTimes(machine.Schedule{Cron: row.cron, TimeZone: row.zone}, 0)
		require.NotNil(t, bad, "%q in %q", row.cron, row.zone)
		require.Equal(t, row.field, bad.Field)
	}
	tt, bad := newFireTimes(machine.Schedule{Cron: "0 0 30 2 *"}, 0)
	require.Nil(t, bad)
	require.Equal(t, machine.Never, tt.after(start))
	require.Equal(t, machine.Never, tt.after(instant(time.Date(2262, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano())))
}

func TestTimetableFixedRate(t *testing.T) {
	const anchor = instant(1_900_000_000_123_456_789)
	tt, bad := newFireTimes(machine.Schedule{Every: 90 * time.Minute}, anchor)
	require.Nil(t, bad)
	const rate = instant(90 * time.Minute)
	for _, row := range []struct{ at, want instant }{
		{anchor - 5*rate, anchor + rate}, {anchor - 1, anchor + rate}, {anchor, anchor + rate}, {anchor + rate - 1, anchor + rate},
		{anchor + rate, anchor + 2*rate}, {anchor + 100*rate + 1, anchor + 101*rate}, {machine.Never - 1, machine.Never},
	} {
		require.Equal(t, row.want, tt.after(row.at), "at %d", row.at-anchor)
	}
	require.Equal(t, anchor+7*rate, tt.lastUntil(anchor+rate, anchor+8*rate-1))
	require.Equal(t, 7, tt.count(anchor+rate, anchor+8*rate-1, 100))
	require.Equal(t, 3, tt.count(anchor+rate, anchor+8*rate-1, 3))
}

func TestDecide(t *testing.T) {
	const hour, minute = instant(time.Hour), instant(time.Minute)
	const day0 = instant(1_893_456_000_000_000_000) // 2030, midnight
	for _, form := range []machine.Schedule{{Name: "s", Every: time.Hour}, {Name: "s", Cron: "0 * * * *"}} {
		tt, bad := newFireTimes(form, day0)
		require.Nil(t, bad)
		for _, row := range []struct {
			policy   machine.CatchUp
			due, now instant      // the first in hours, the second from midnight
			want     machine.Fire // fire and next in hours
		}{
			// Nothing was missed.
			{machine.CatchUpSkip, 1, hour, machine.Fire{Outcome: machine.OutcomeHere, Fire: 1, Next: 2}},
			{machine.CatchUpOne, 1, hour, machine.Fire{Outcome: machine.OutcomeHere, Fire: 1, Next: 2}},
			{machine.CatchUpAll, 1, hour, machine.Fire{Outcome: machine.OutcomeHere, Fire: 1, Next: 2}},
			// A little late.
			{machine.CatchUpSkip, 1, hour + minute, machine.Fire{Outcome: machine.OutcomeHere, Fire: 1, Next: 2}},
			{machine.CatchUpSkip, 1, hour + minute + 1, machine.Fire{Next: 2, Skipped: 1}},
			{machine.CatchUpOne, 1, 2*hour - 1, machine.Fire{Outcome: machine.OutcomeHere, Fire: 1, Next: 2}},
			{machine.CatchUpAll, 1, 2*hour - 1, machine.Fire{Outcome: machine.OutcomeHere, Fire: 1, Next: 2}},
			// Several are due.
			{machine.CatchUpSkip, 1, 5*hour + 30*minute, machine.Fire{Next: 6, Skipped: 5}},
			{machine.CatchUpSkip, 1, 5 * hour, machine.Fire{Outcome: machine.OutcomeHere, Fire: 5, Next: 6, Skipped: 4}},
			{machine.CatchUpSkip, 1, 5*hour + minute, machine.Fire{Outcome: machine.OutcomeHere, Fire: 5, Next: 6, Skipped: 4}},
			{machine.CatchUpOne, 1, 6*hour - 1, machine.Fire{Outcome: machine.OutcomeHere, Fire: 5, Next: 6, Skipped: 4}},
			{machine.CatchUpOne, 1, 2 * hour, machine.Fire{Outcome: machine.OutcomeHere, Fire: 2, Next: 3, Skipped: 1}},
			{machine.CatchUpAll, 1, 5*hour + 30*minute, machine.Fire{Outcome: machine.OutcomeHere, Fire: 1, Next: 2}},
			{machine.CatchUpAll, 4, 5*hour + 30*minute, machine.Fire{Outcome: machine.OutcomeHere, Fire: 4, Next: 5}},
			// More than can be made up for, or be counted.
			{machine.CatchUpAll, 1, 1001*hour - 1, machine.Fire{Outcome: machine.OutcomeHere, Fire: 1, Next: 2}},
			{machine.CatchUpAll, 1, 1001 * hour, machine.Fire{Next: 2, Skipped: 1}},
			{machine.CatchUpAll, 7, 5000*hour + 1, machine.Fire{Next: 4001, Skipped: 3994}},
			{machine.CatchUpOne, 1, 20_001*hour - 1, machine.Fire{Outcome: machine.OutcomeHere, Fire: 20_000, Next: 20_001, Skipped: 10_000}},
			{machine.CatchUpSkip, 1, 10_002*hour - 1, machine.Fire{Next: 10_002, Skipped: 10_001}},
		} {
			def := &machine.ScheduleDef{ID: 9, Schedule: form}
			a := &machine.ScheduleState{ScheduleDef: def, Since: day0, Due: day0 + row.due*hour, Asked: true}
			a.CatchUp = row.policy
			want := row.want
			want.Schedule, want.Due, want.Next = 9, a.Due, day0+row.want.Next*hour
			if want.Fire != 0 {
				want.Fire = day0 + row.want.Fire*hour
			}
			require.Equal(t, want, decide(a, &tt, day0+row.now), "%v: due %v, now %v", row.policy, row.due, time.Duration(row.now))
		}
		def := &machine.ScheduleDef{ID: 9, Schedule: form}
		first := decide(&machine.ScheduleState{ScheduleDef: def, Since: day0 + hour/2, Asked: true}, &tt, day0+90*hour)
		require.Equal(t, machine.OutcomeNone, first.Outcome, "the first time is found, whatever the time is by now")
		require.LessOrEqual(t, first.Next, day0+hour+hour/2)
	}
}

func TestFireID(t *testing.T) {
	at := time.Date(2030, 3, 1, 3, 0, 0, 0, time.UTC)
	require.Equal(t, "nightly@2030-03-01T03:00:00Z", fireID("nightly", instant(at.UnixNano())))
	require.Equal(t, "r@2030-03-01T03:00:00.000000001Z", fireID("r", instant(at.UnixNano()+1)))
	longest := fireID(strings.Repeat("n", MaxScheduleName), instant(time.Date(2261, 12, 31, 23, 59, 59, 999_999_999, time.UTC).UnixNano()))
	require.Nil(t, route.ValidateName("Message.ID", longest), fmt.Sprint(len(longest)))
}

// The spans of a zone follow one another without a gap, also beyond the years that its table lists and over the last
// day of a leap year.
func TestSpansFollowOneAnother(t *testing.T) {
	zones := []string{"Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "Africa/Casablanca", "Asia/Tehran", "UTC"}
	for _, zone := range zones {
		tt, bad := newFireTimes(machine.Schedule{Cron: "0 0 31 3 *", TimeZone: zone}, 0)
		require.Nil(t, bad)
		at := instant(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano())
		s := tt.spanAt(at)
		for n := 0; s.end != 0; n++ {
			require.Less(t, n, 2000, "%s has no end", zone)
			require.Greater(t, s.end, at, "%s: %v", zone, time.Unix(0, int64(at)).UTC())
			require.Equal(t, s.offset, tt.spanAt(s.end-1).offset, zone)
			at, s = s.end, tt.spanAt(s.end)
		}
		fires := 0
		for at = 1_893_456_000_000_000_000; at != machine.Never; fires++ {
			at = tt.after(at)
		}
		require.Equal(t, 2261-2030+1+1, fires, "%s: one a year, and never", zone)
	}
}

// No text makes the parser panic or hang.
func FuzzCron(f *testing.F) {
	for _, s := range []string{
		"* * * * *", "TZ=", "@every 1s", "*/5 1-3,5 ? JAN-MAR/2 SUN", "CRON_TZ=x", "@daily", "0 0 31 2 *", "0 0 31 3 *", "0 0 * * 1-7/2,7",
	} {
		f.Add(s, "Europe/Berlin")
	}
	f.Fuzz(func(t *testing.T, text, zone string) {
		tt, bad := newFireTimes(machine.Schedule{Cron: text, TimeZone: zone}, 0)
		if bad != nil {
			return
		}
		at := instant(1_893_456_000_000_000_000)
		for range 20 {
			next := tt.after(at)
			require.Greater(t, next, at)
			at = next
			if next == machine.Never {
				break
			}
		}
	})
}

// Goal: lines as they stand in crontabs mean what they mean there, and what cannot be meant is refused with the field and a right form.
// Method: tables of real lines, and drawn expressions that a calendar of days and minutes judges, which has never seen their text.

// Sunday is 0 and 7, and the rest of the field is as it was.
func TestCronSundays(t *testing.T) {
	for _, row := range []struct{ field, same string }{
		{"7", "0"}, {"07", "0"}, {"0", "0"}, {"5-7", "5,6,0"}, {"0-7", "0-6"}, {"7-7", "0"}, {"1,7", "0,1"}, {"7,MON", "0,1"}, {"7,7", "0"},
		{"1-7/2", "1,3,5,0"}, {"2-7/2", "2,4,6"}, {"0-7/7", "0"}, {"7/2", "0"}, {"3-7/9223372036854775807", "3"}, {"1/2", "1,3,5"},
		{"SUN", "0"}, {"SAT-SUN", "6,0"}, {"fri-Sun", "5,6,0"}, {"6-0", "6,0"}, {"Mon-7", "0-6"}, {"1-07", "0-6"}, {"SUN-SUN", "0"},
		{"SUN-TUE", "0-2"}, {"FRI-SUN/2", "5,0"},
	} {
		for _, front := range []string{"0 0 * * ", "7 0 7 * 7 "} {
			got, err := parseCron(front + row.field)
			require.NoError(t, err, row.field)
			want, err := parseCron(front + row.same)
			require.NoError(t, err, row.same)
			require.Equal(t, want, got, row.field)
		}
	}
}

// Each line is one that crontab(5) takes, or that was taken before, with another that says the same in the plainest way.
func TestCronLines(t *testing.T) {
	for _, row := range []struct{ line, same string }{
		{"17 *\t* * *", "17 * * * *"}, // Debian's /etc/crontab
		{"25 6\t* * *", "25 6 * * *"},
		{"47 6\t* * 7", "47 6 * * 0"},
		{"52 6\t1 * *", "52 6 1 * *"},
		{"  05   07 *  *\t\t* \n", "5 7 * * *"},
		{"0 3 * * *\r\n", "0 3 * * *"},
		{"\n0 3 * * *", "0 3 * * *"},
		{"0\u00a03 * * *", "0 3 * * *"}, // as copied from a page
		{"01 00 01 01 *", "1 0 1 1 *"},
		{"0 9 * * mon-fri", "0 9 * * 1-5"},
		{"0 9 * * Sat,SUN", "0 9 * * 0,6"},
		{"0 9 * jan-Mar,DEC *", "0 9 * 1,2,3,12 *"},
		{"*/5 9-17 * * 1-5", "0,5,10,15,20,25,30,35,40,45,50,55 9,10,11,12,13,14,15,16,17 * * 1,2,3,4,5"},
		{"0 22 * * 1-5", "0 22 * * MON-FRI"},
		{"23 0-23/2 * * *", "23 0,2,4,6,8,10,12,14,16,18,20,22 * * *"},
		{"*/23 * * * *", "0,23,46 * * * *"},
		{"*/90 * * * *", "0 * * * *"},
		{"5/20 * * * *", "5,25,45 * * * *"},
		{"0 0 ? * MON", "0 0 * * MON"},
		{"0 0 12 ? * MON-FRI", "0 12 * * 1-5"},
		{"@Daily", "0 0 * * *"}, {" @HOURLY\n", "0 * * * *"}, {"@Midnight", "0 0 * * *"}, {"@weekly", "0 0 * * 0"},
		{"@monthly", "0 0 1 * *"}, {"@Yearly", "0 0 1 1 *"}, {"@annually", "0 0 1 1 *"},
	} {
		got, err := parseCron(row.line)
		require.NoError(t, err, "%q", row.line)
		want, err := parseCron(row.same)
		require.NoError(t, err, "%q", row.same)
		require.Equal(t, want, got, "%q", row.line)
	}
}

// Both fields for the day: the days of March 2030, which begins on a Friday.
func TestCronBothDays(t *testing.T) {
	for _, row := range []struct {
		line string
		days []int
	}{
		{"0 0 1,15 3 5", []int{1, 8, 15, 22, 29}},
		{"0 0 13 3 5", []int{1, 8, 13, 15, 22, 29}},
		{"0 0 * 3 5", []int{1, 8, 15, 22, 29}},
		{"0 0 */2 3 3", []int{13, 27}},
		{"0 0 13 3 */2", []int{}}, // Sunday, Tuesday, Thursday and Saturday
		{"0 0 14 3 */2", []int{14}},
		{"0 0 1-31/2 3 3", []int{1, 3, 5, 6, 7, 9, 11, 13, 15, 17, 19, 20, 21, 23, 25, 27, 29, 31}},
		{"0 0 */32,1-7 3 MON", []int{4}}, // the first Monday
		{"0 0 1,* 3 1", []int{
			1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30, 31}},
		{"0 0 ? 3 1", []int{4, 11, 18, 25}},
		{"0 0 13 3 ?", []int{13}},
	} {
		times, err := parseCron(row.line)
		require.NoError(t, err, row.line)
		days := []int{}
		for at := times.Next(time.Date(2030, 2, 28, 12, 0, 0, 0, time.UTC)); at.Year() == 2030; at = times.Next(at) {
			days = append(days, at.Day())
		}
		require.Equal(t, row.days, days, row.line)
	}
}

func TestCronRefused(t *testing.T) {
	for _, row := range []struct{ line, says string }{
		{"60 * * * *", `minute "60": want 0 to 59, such as`},
		{"-5 * * * *", `minute "-5"`},
		{"*/0 * * * *", `minute "*/0"`},
		{"*-5 * * * *", `minute "*-5"`},
		{"1-5-9 * * * *", `minute "1-5-9"`},
		{"H * * * *", `minute "H": want 0 to 59`},
		{"6~15 * * * *", `minute "6~15"`},
		{", * * * *", `minute ","`},
		{"* 24 * * *", `hour "24": want 0 to 23`},
		{"0 22-6 * * *", `hour "22-6": a range does not go backwards, want 22-23,0-6`},
		{"0 0 0 * *", `day of month "0": want 1 to 31`},
		{"0 0 32 * *", `day of month "32"`},
		{"0 0 L * *", `day of month "L": a day counted from the end`},
		{"0 0 LW * *", `Message.Timestamp`},
		{"0 0 15W * *", `such as 28-31`},
		{"0 0 1 13 *", `month "13": want 1 to 12 or JAN to DEC`},
		{"0 0 1 January *", `month "January"`},
		{"0 0 1 NOV-feb *", `month "NOV-feb": a range does not go backwards, want NOV-DEC,JAN-FEB`},
		{"0 0 * * 8", `day of week "8": want 0 to 7 or SUN to SAT`},
		{"0 0 * * x-7", `day of week "x-7"`},
		{"0 0 * * 1-7/0", `day of week "1-7/0"`},
		{"0 0 * * 7/x", `day of week "7/x"`},
		{"0 0 * * 5-7-7", `day of week "5-7-7"`},
		{"0 0 * * 7-", `day of week "7-"`},
		{"0 0 * * FRI-MON", `day of week "FRI-MON": a range does not go backwards, want FRI-SUN,MON`},
		{"0 0 * * 6-2", `want 6-7,1-2`},
		{"0 0 * * 7-2", `want 7,1-2`},
		{"0 0 * * +6-Tue", `want 6-7,1-2`},
		{"0 0 * * MON#1", `day of week "MON#1": one of the weekdays`},
		{"0 0 * * 5L", `Message.Timestamp`},
		{"0 0 * * TZ=UTC", `day of week "TZ=UTC"`},
		{"60 0 0 * * *", `second "60": want 0 to 59, such as 30 or 0,30 or */10 (of six fields the first is the second)`},
		{"30 0 9 * * 8", `day of week "8"`},
		{"* * * *", `want five fields, minute, hour, day of month, month and day of week, not 4`},
		{"", "want five fields"}, {" \t\n", "want five fields"}, {"#", "not 1"}, {"MAILTO=root", "not 1"},
		{"0 3 * * * /usr/bin/backup --all", `leave out "/usr/bin/backup --all"`},
		{"17 *\t* * *\troot    cd / && run-parts --report /etc/cron.hourly", `leave out "root cd / &&`},
		{"0 3 * * * date +\\%F", `leave out "date`},
		{"0 3 * * * # nightly", `leave out "# nightly"`},
		{"@daily /usr/bin/backup", `leave out "/usr/bin/backup"`},
		{"0 0 12 ? * MON-FRI 2030", `leave out "2030"`}, // Quartz
		{"0 12 * * ? *", `leave out "*"`},               // AWS
		{"0 12 ? * MON *", `leave out "*"`},
		{"@reboot", "when the program starts"},
		{"@REBOOT /usr/bin/x", "when the program starts"},
		{"@every 5m", "belongs into Every"}, {"@Every 5m", "belongs into Every"}, {"@every_minute", "belongs into Every"},
		{"@never", "@never is unknown, want @hourly"}, {"@", "@ is unknown"},
		{"CRON_TZ=Europe/Berlin 0 3 * * *", "belongs into TimeZone"}, {"TZ=UTC", "belongs into TimeZone"},
	} {
		_, err := parseCron(row.line)
		require.ErrorContains(t, err, row.says, "%q", row.line)
	}
}

// drawnField is a field with the values that it means.
type drawnField struct {
	text   string
	values map[int]bool
	star   bool // it starts with *
}

func drawField(r *rand.Rand, f *cronField) drawnField {
	d := drawnField{values: map[int]bool{}}
	high := f.high
	word := func(n int) string {
		if f.names == nil || n == 7 && f.kind == cron.Dow || r.IntN(2) == 0 { // SUN is 0 where a range begins
			return fmt.Sprintf("%0*d", 1+r.IntN(2), n)
		}
		name := []byte(strings.ToLower(f.names[n-f.low]))
		for i := range name {
			if r.IntN(2) == 0 {
				name[i] -= 'a' - 'A'
			}
		}
		return string(name)
	}
	var parts []string
	for range 1 + r.IntN(3)*r.IntN(2) {
		from, to, step := f.low, high, 1
		text := "*"
		switch r.IntN(4) {
		case 0:
			d.star = d.star || len(parts) == 0
		case 1, 2:
			from = f.low + r.IntN(high-f.low+1)
			to, text = from, word(from)
		case 3:
			from = f.low + r.IntN(high-f.low+1)
			to = from + r.IntN(high-from+1)
			text = word(from) + "-" + word(to)
		}
		if strings.ContainsAny(text, "*-") && r.IntN(2) == 0 {
			step = 1 + r.IntN(high+2)
			text += "/" + strconv.Itoa(step)
		}
		for n := from; n <= to; n += step {
			d.values[n] = true
		}
		parts = append(parts, text)
	}
	d.text = strings.Join(parts, ",")
	return d
}

// Drawn expressions fire when a plain calendar says, which goes through all days and minutes.
func TestCronDrawn(t *testing.T) {
	const seed, expressions, most = 11, 3000, 60
	r := rand.New(rand.NewPCG(seed, 0))
	ticks, none := 0, 0
	for range expressions {
		var fields [5]drawnField
		text := ""
		for i := range fields {
			fields[i] = drawField(r, &crontabFields[i+1])
			text += fields[i].text + []string{" ", "  ", "\t", " \t"}[r.IntN(4)]
		}
		minutes, hours, days, months, weekdays := fields[0], fields[1], fields[2], fields[3], fields[4]
		times, err := parseCron(text)
		require.NoError(t, err, "%q", text)
		start := time.Date(2024+r.IntN(30), time.Month(1+r.IntN(12)), 1+r.IntN(28), r.IntN(24), r.IntN(60), r.IntN(60), 0, time.UTC)
		end := start.AddDate(6, 0, 0)
		at, found := start, 0
		for day := start.Truncate(24 * time.Hour); day.Before(end) && found < most; day = day.AddDate(0, 0, 1) {
			inMonth := days.values[day.Day()]
			inWeek := weekdays.values[int(day.Weekday())] || day.Weekday() == time.Sunday && weekdays.values[7]
			matches := inMonth || inWeek
			if days.star || weekdays.star {
				matches = inMonth && inWeek
			}
			if !matches || !months.values[int(day.Month())] {
				continue
			}
			for minute := range 24 * 60 {
				want := day.Add(time.Duration(minute) * time.Minute)
				if !hours.values[minute/60] || !minutes.values[minute%60] || !want.After(start) {
					continue
				}
				at = times.Next(at)
				require.Equal(t, want, at, "%q from %v", text, start)
				if found++; found == most {
					break
				}
			}
		}
		if found < most {
			next := times.Next(at)
			require.True(t, next.IsZero() || !next.Before(end.Truncate(24*time.Hour)), "%q: %v after %v", text, next, at)
		}
		if ticks += found; found == 0 {
			none++
		}
	}
	require.Greater(t, ticks, expressions*most/2)
	t.Logf("%d times, %d expressions without any", ticks, none)
}

// A rare day comes, though no search of the parser reaches it.
func TestCronRareDay(t *testing.T) {
	times, err := parseCron("0 0 */28 2 MON") // February 1st and 29th
	require.NoError(t, err)
	var years []int
	for at := times.Next(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)); at.Year() <= 2110 && !at.IsZero(); at = times.Next(at) {
		require.Equal(t, time.Monday, at.Weekday())
		years = append(years, at.Year())
	}
	want := []int{}
	for year := 2030; year <= 2110; year++ {
		for _, day := range []int{1, 29} {
			if at := time.Date(year, 2, day, 0, 0, 0, 0, time.UTC); at.Month() == 2 && at.Weekday() == time.Monday {
				want = append(want, year)
			}
		}
	}
	require.Equal(t, want, years)
	require.Greater(t, len(years), 5)
}

// A clock that is set back between the decision and the command does not make the fire come before its time.
func TestFiringOutlivesAClock(t *testing.T) {
	v := &scheduler{b: &Broker{clock: newTimekeeper(stoppedClock(time.Hour))}}
	for _, c := range []machine.Fire{
		{
			Schedule: 3, Due: instant(2 * time.Hour), Outcome: machine.OutcomeUnroutable, Fire: instant(3 * time.Hour),
			Next: instant(4 * time.Hour),
		},
		{Schedule: 3, Due: instant(3 * time.Hour), Next: instant(4 * time.Hour)},
	} {
		r := wire.NewReader((&firing{v: v, command: c}).AppendTo(nil))
		require.Equal(t, machine.CmdFire, machine.CommandKind(r.Byte()))
		require.Equal(t, 3*time.Hour, time.Duration(r.Uint64()))
		require.Equal(t, c, machine.DecodeFire(&r))
	}
	c := machine.Fire{Schedule: 3, Due: 1, Next: 2}
	r := wire.NewReader((&firing{v: v, command: c}).AppendTo(nil))
	r.Byte()
	require.Equal(t, time.Hour, time.Duration(r.Uint64()))
}

type stoppedClock time.Duration

func (c stoppedClock) Now() time.Time { return time.Unix(0, int64(c)) }

func (stoppedClock) AfterFunc(time.Duration, func()) (stop func() bool) {
	return func() bool { return true }
}
