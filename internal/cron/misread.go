package cron

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/engine"
)

// Misread returns an error for an expression that would probably run at other times than its author means, and otherwise nil. It is apart
// from parseCron, because stored schedules with such an expression must go on.
func Misread(text string) *engine.InvalidError {
	if err := misread(strings.Fields(text)); err != nil {
		return engine.Invalid("Schedule.Cron", "%q: %v (see CHANGELOG.md)", text, err)
	}
	return nil
}

func misread(texts []string) error {
	if len(texts) != 5 && len(texts) != 6 {
		return nil
	}
	if last := len(texts) - 1; texts[last-2] == "?" {
		if err := numberedWeekdays(texts[last]); err != nil {
			return err
		}
	}
	if _, err := parseFields(texts); err != nil {
		return nil //nolint:nilerr // parseCron has better advice
	}
	for i, text := range texts {
		f := &crontabFields[len(crontabFields)-len(texts)+i]
		if len(texts) == 6 && (strings.HasPrefix(text, ",") || strings.HasSuffix(text, ",")) {
			return errors.New("write a list without spaces, since a space begins the next field, and of six fields the first is the second")
		}
		for part := range strings.SplitSeq(text, ",") {
			_, by, _ := strings.Cut(part, "/")
			if step, _ := strconv.Atoi(by); step > f.high-f.low+1 {
				return fmt.Errorf("%s %q: a step starts anew after %d, so this is no interval of %d; a fixed rate belongs in Every",
					f.name, text, f.high, step)
			}
		}
	}
	return nil
}

// dayNumber matches the number of a day in a field, but not a step.
var dayNumber = regexp.MustCompile(`(^|[-,])\d+`)

// numberedWeekdays checks the day of week of an expression with ? as its day of month. That form comes from Quartz and AWS, where Sunday is
// 1, but also from Spring and Kubernetes, where Monday is 1. Only the latter have a day 0.
func numberedWeekdays(text string) error {
	weekdays := &crontabFields[len(crontabFields)-1]
	numbers := dayNumber.FindAllString(text, -1)
	value := func(match string) int { return weekdays.value(strings.TrimLeft(match, "-,")) }
	if len(numbers) == 0 || slices.ContainsFunc(numbers, func(match string) bool { return value(match) < 1 }) {
		return nil
	}
	if strings.Contains(text, "#") || strings.HasSuffix(strings.ToUpper(text), "L") {
		return nil // not supported, whichever day it is
	}
	named := func(sunday int) string {
		return dayNumber.ReplaceAllStringFunc(text, func(match string) string {
			return strings.TrimRight(match, "0123456789") + weekdays.names[value(match)-sunday]
		})
	}
	return fmt.Errorf("day of week %q is ambiguous beside a ?, so write the names of the days: Quartz and AWS read it as %s, "+
		"and a crontab as %s", text, named(1), named(0))
}
