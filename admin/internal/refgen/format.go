package main

import (
	"regexp"
	"strconv"
	"strings"
	"time"
)

func formatNumber(n int64) string {
	text := strconv.FormatInt(n, 10)
	for i := len(text) - 3; i > 0 && text[i-1] != '-'; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// formatSize uses the largest unit in which the size is exact, and so does formatTime.
func formatSize(bytes int64) string {
	for _, unit := range []string{"bytes", "KiB", "MiB"} {
		if bytes == 0 || bytes%1024 != 0 {
			return formatNumber(bytes) + " " + unit
		}
		bytes /= 1024
	}
	return formatNumber(bytes) + " GiB"
}

func formatTime(nanoseconds int64) string {
	const day = 24 * time.Hour
	d := time.Duration(nanoseconds)
	for _, unit := range []struct {
		name   string
		length time.Duration
	}{{"year", 365 * day}, {"day", day}, {"hour", time.Hour}, {"minute", time.Minute}, {"second", time.Second}} {
		if d == unit.length {
			return "1 " + unit.name
		}
		if d > 0 && d%unit.length == 0 {
			return formatNumber(int64(d/unit.length)) + " " + unit.name + "s"
		}
	}
	return d.String()
}

var (
	markdownEscaper = strings.NewReplacer("|", `\|`, "*", `\*`, "<", `\<`)
	sampleURL       = regexp.MustCompile(`https?://\S*[\w/]`)
)

// markdown escapes plain text. URLs are only samples there, and must not become links.
func markdown(text string) string {
	return sampleURL.ReplaceAllString(markdownEscaper.Replace(text), "`$0`")
}

// cell turns plain text into one line of Markdown.
func cell(text string) string {
	return markdown(strings.Join(strings.Fields(text), " "))
}
