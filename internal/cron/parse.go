package cron

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/robfig/cron/v3"
)

// expression is a parsed cron expression, on a calendar without time zones.
type expression struct{ cron.SpecSchedule }

// starBit is set by the parser in a field that is *. In the hour field it selects every hour that passes (Times.hourly). If one of the two
// day fields has it a day must match both, otherwise one of them.
const starBit = 1 << 63

// lastYear is the last year that an instant can represent completely.
const lastYear = 2261

// Next returns the first match after t, or the zero time if there is none. The parser's own search gives up after five years, but the next
// February 29th that is a Monday can be forty years away.
func (c *expression) Next(t time.Time) time.Time {
	for t.Year() <= lastYear {
		if next := c.SpecSchedule.Next(t); !next.IsZero() {
			return next
		}
		t = time.Date(t.Year()+6, 1, 1, 0, 0, 0, -1, t.Location())
	}
	return time.Time{}
}

type field struct {
	name      string
	kind      cron.ParseOption
	low, high int
	names     []string // of the values, starting with low
	form      string   // for the text of an error
}

var crontabFields = [...]field{
	{"second", cron.Second, 0, 59, nil, "0 to 59, such as 30 or 0,30 or */10"},
	{"minute", cron.Minute, 0, 59, nil, "0 to 59, such as 30 or 0,30 or */15"},
	{"hour", cron.Hour, 0, 23, nil, "0 to 23, such as 3 or 9-17 or */6"},
	{"day of month", cron.Dom, 1, 31, nil, "1 to 31, such as 1 or 1,15 or 1-7"},
	{"month", cron.Month, 1, 12, []string{"JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"},
		"1 to 12 or JAN to DEC, such as 6 or JAN,JUL or 1-3"},
	{"day of week", cron.Dow, 0, 7, []string{"SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN"},
		"0 to 7 or SUN to SAT, such as 1 or MON-FRI or SAT,SUN"},
}

// The parser for all fields, and the one for names such as @daily.
var (
	cronParser = cron.NewParser(cron.Second | cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow)
	cronNames  = cron.NewParser(cron.Descriptor)
)

// parseCron parses five fields, six with seconds, or a name such as @daily. An error says what to write instead.
func parseCron(text string) (*expression, error) {
	fields := strings.Fields(text)
	if len(fields) == 0 {
		return nil, errors.New("want five fields, such as 30 3 * * MON-FRI, or @daily")
	}
	switch first := strings.ToLower(fields[0]); {
	case strings.HasPrefix(first, "tz="), strings.HasPrefix(first, "cron_tz="):
		return nil, errors.New("the time zone belongs in TimeZone")
	case strings.HasPrefix(first, "@every"):
		return nil, errors.New("a fixed rate belongs in Every")
	case first == "@reboot":
		return nil, errors.New("@reboot is no time: publish the message when the program starts")
	case first[0] == '@':
		times, err := parseAs(cronNames, first)
		if err != nil {
			return nil, fmt.Errorf("%s is unknown, want @hourly, @daily, @midnight, @weekly, @monthly, @yearly or @annually", fields[0])
		}
		if len(fields) > 1 {
			return nil, trailingError(fields[1:])
		}
		return times, nil
	}
	times, err := parseFields(fields)
	for n := min(len(fields)-1, 6); err != nil && n >= 5; n-- {
		if _, bad := parseFields(fields[:n]); bad == nil && (n == 6 || !startsWithDigit(fields[n]) || yearLike.MatchString(fields[n])) {
			return nil, trailingError(fields[n:])
		}
	}
	return times, err
}

// What the text after the times may begin with.
var (
	zoneLike = regexp.MustCompile(`^((?i:(cron_)?tz=|(utc|gmt|z|local)\b|[a-z]+(/[a-z][-+\w]*){1,2}$)|[-+]\d|[A-Z]{1,4}T$)`)
	yearLike = regexp.MustCompile(`^2\d{3}\b`)
)

// trailingError is the error for text after the times. A command or a comment can be left out, but without anything else the schedule would
// run at other times than its author means.
func trailingError(rest []string) error {
	text, first := strings.Join(rest, " "), strings.ToUpper(rest[0])
	weekdays := &crontabFields[len(crontabFields)-1]
	_, notDays := weekdays.parse(first)
	switch {
	case notDays == nil && first != "*" && first != "?", first == "-", first[0] == ',':
		return fmt.Errorf("%q comes after the day of week: write a list or a range without spaces, such as MON,WED or MON-FRI", text)
	case zoneLike.MatchString(strings.Trim(rest[0], "()[]")):
		return fmt.Errorf("%q is no field: the time zone belongs in TimeZone, by a name such as America/New_York", text)
	case first == "AM", first == "PM":
		return fmt.Errorf("%q is no field: write the hour from 0 to 23", text)
	case yearLike.MatchString(first), text == "*": // AWS and Quartz end with a field for the year
		return fmt.Errorf("a year is not supported: leave out %q to run in every year, or set Message.DeliverAt to publish once", text)
	}
	return fmt.Errorf("leave out %q: only times belong here, and the consumer of the message does the work", text)
}

func startsWithDigit(s string) bool { return s != "" && '0' <= s[0] && s[0] <= '9' }

func parseFields(texts []string) (*expression, error) {
	hint := ""
	switch len(texts) {
	case 5:
		texts = append([]string{"0"}, texts...)
	case 6:
		texts = slices.Clone(texts)
		hint = " (of six fields the first is the second)"
	default:
		return nil, fmt.Errorf("want five fields, minute, hour, day of month, month and day of week, not %d", len(texts))
	}
	days, weekdays := star(texts[3]), star(texts[5])
	for i, text := range texts {
		f := &crontabFields[i]
		plain, err := f.parse(text)
		if hint != "" && text == "?" && (f.kind == cron.Hour || f.kind == cron.Month) {
			// The user probably wrote a year as the sixth field, which shifts the days to this place.
			err = errors.New("? stands for a day only")
		}
		if err != nil {
			return nil, fmt.Errorf("%s %q: %w%s", f.name, text, err, hint)
		}
		texts[i] = plain
	}
	times, err := parseAs(cronParser, strings.Join(texts, " "))
	if err != nil {
		return nil, err
	}
	times.Dom = times.Dom&^starBit | days
	times.Dow = times.Dow&^starBit | weekdays
	return times, nil
}

// parseAs parses text with p.
func parseAs(p cron.Parser, text string) (*expression, error) {
	parsed, err := p.Parse(text)
	if err != nil {
		return nil, err
	}
	times, ok := parsed.(*cron.SpecSchedule)
	if !ok {
		return nil, errors.New("not a time of day") // for the fixed rate of @every
	}
	return &expression{*times}, nil
}

// star returns the starBit for a day field. The parser itself does not set it for */2.
func star(text string) uint64 {
	if text[0] == '*' || text[0] == '?' {
		return starBit
	}
	return 0
}

// parse checks one field, and converts it for the parser. Sunday is only 0 there, so a range that ends with 7 is listed: 5-7 becomes 5,6,0.
func (f *field) parse(text string) (string, error) {
	if strings.Trim(text, ",") == "" || strings.Contains(text, "=") {
		return "", f.invalid(text)
	}
	parts := strings.Split(text, ",")
	for i, part := range parts {
		span, by, stepped := strings.Cut(part, "/")
		low, high, ranged := strings.Cut(span, "-")
		if ranged && (low == "*" || low == "?") {
			return "", f.invalid(text)
		}
		from := f.value(low)
		to := from
		if ranged {
			to = f.value(high)
		}
		if f.kind == cron.Dow && to == 0 && from > 0 {
			to = 7
		}
		step, err := 1, error(nil)
		if stepped {
			step, err = strconv.Atoi(by)
		}
		switch {
		case from < 0 || to < 0 || step < 1 || err != nil: // a star, or an error that the parser will find
		case from > to:
			named := slices.Contains(f.names, strings.ToUpper(low))
			return "", fmt.Errorf("a range does not go backwards, want %s", f.splitRange(from, to, named))
		case f.kind == cron.Dow && to == 7:
			var days []string
			for day := from; day <= to; day++ {
				if (day-from)%step == 0 {
					days = append(days, strconv.Itoa(day%7))
				}
			}
			parts[i] = strings.Join(days, ",")
		}
	}
	plain := strings.Join(parts, ",")
	if _, err := cron.NewParser(f.kind).Parse(plain); err != nil {
		return "", f.invalid(text)
	}
	return plain, nil
}

// value returns the number that text stands for, or -1.
func (f *field) value(text string) int {
	if n := slices.Index(f.names, strings.ToUpper(text)); n >= 0 {
		return f.low + n
	}
	if n, err := strconv.Atoi(text); err == nil && f.low <= n && n <= f.high {
		return n
	}
	return -1
}

// splitRange splits a range that goes backwards into two: 22-6 into 22-23,0-6.
func (f *field) splitRange(from, to int, named bool) string {
	word := func(n int) string {
		if named {
			return f.names[n-f.low]
		}
		return strconv.Itoa(n)
	}
	span := func(from, to int) string {
		if from == to {
			return word(from)
		}
		return word(from) + "-" + word(to)
	}
	low := f.low
	if f.kind == cron.Dow {
		low = 1 // Sunday is the 7 of the first range
	}
	return span(from, f.high) + "," + span(low, to)
}

// invalid returns the error for an invalid field, which says what to write instead.
func (f *field) invalid(text string) error {
	const looks = ", and let the consumer look at Message.Timestamp"
	switch letters := strings.Trim(strings.ToUpper(text), "0123456789,-"); {
	case f.kind == cron.Dom && (letters == "L" || letters == "W" || letters == "LW"):
		return errors.New("a day counted from the end of the month or to the next weekday is not supported: " +
			"want all that it can be, such as 28-31" + looks)
	case f.kind == cron.Dow && (strings.Contains(text, "#") || strings.HasSuffix(letters, "L")):
		return errors.New("one of the weekdays of a month is not supported: want all of them, such as MON" + looks)
	}
	return errors.New("want " + f.form)
}
