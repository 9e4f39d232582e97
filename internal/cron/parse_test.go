package cron

// Goal: cron expressions mean what they do in a crontab, and errors say what to write instead.
// Method: tables, random expressions and fuzzing.

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// No text makes the parser panic or hang.
func FuzzCron(f *testing.F) {
	for _, s := range []string{
		"* * * * *", "TZ=", "@every 1s", "*/5 1-3,5 ? JAN-MAR/2 SUN", "CRON_TZ=x", "@daily", "0 0 31 2 *", "0 0 31 3 *", "0 0 * * 1-7/2,7",
	} {
		f.Add(s, "Europe/Berlin")
	}
	f.Fuzz(func(t *testing.T, text, zone string) {
		tt, bad := New(model.Schedule{Cron: text, TimeZone: zone}, 0)
		if bad != nil {
			return
		}
		at := model.Instant(1_893_456_000_000_000_000)
		for range 20 {
			next := tt.After(at)
			require.Greater(t, next, at)
			at = next
			if next == model.Never {
				break
			}
		}
	})
}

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
		{"0 9 ? * MON-FRI *", `a year is not supported: leave out "*" to run in every year`},
		{"0 0 9 ? * MON-FRI *", "a year is not supported"},
		{"@reboot", "when the program starts"},
		{"@REBOOT /usr/bin/x", "when the program starts"},
		{"@every 5m", "belongs in Every"}, {"@Every 5m", "belongs in Every"}, {"@every_minute", "belongs in Every"},
		{"@never", "@never is unknown, want @hourly"}, {"@", "@ is unknown"},
		{"CRON_TZ=Europe/Berlin 0 3 * * *", "belongs in TimeZone"}, {"TZ=UTC", "belongs in TimeZone"},
	} {
		_, err := parseCron(row.line)
		require.ErrorContains(t, err, row.says, "%q", row.line)
	}
}

// Drawn expressions run when a plain calendar says, which goes through all days and minutes.
func TestCronDrawn(t *testing.T) {
	const seed, most = 11, 60
	expressions := testenv.Size(500, 3000)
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
				found++
				if found == most {
					break
				}
			}
		}
		if found < most {
			next := times.Next(at)
			require.True(t, next.IsZero() || !next.Before(end.Truncate(24*time.Hour)), "%q: %v after %v", text, next, at)
		}
		ticks += found
		if found == 0 {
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

// drawnField is a field with the values that it means.
type drawnField struct {
	text   string
	values map[int]bool
	star   bool // it starts with *
}

func drawField(r *rand.Rand, f *field) drawnField {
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
			text = word(from)
			to = from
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
