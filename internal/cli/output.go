package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"regexp"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode/utf8"
)

// escapeText escapes all unprintable characters in text as in a Go string. The result is one line, has no terminal escape sequences, and
// cannot change the writing direction.
func escapeText(text string) string {
	var b strings.Builder
	for len(text) > 0 {
		r, n := utf8.DecodeRuneInString(text)
		if strconv.IsPrint(r) && (r != utf8.RuneError || n > 1) {
			b.WriteRune(r)
		} else {
			quoted := strconv.Quote(text[:n])
			b.WriteString(quoted[1 : len(quoted)-1])
		}
		text = text[n:]
	}
	return b.String()
}

var (
	userinfo  = regexp.MustCompile(`://\S*@`)
	s3Query   = regexp.MustCompile(`(?i)(s3://[^\s?]*)\?[^\s"]*`)
	tokenText = regexp.MustCompile(`bourse1_[\w-]{40,}`)
)

// withoutLogins removes tokens from text, the user and password from its URLs, and the parameters from those of buckets.
func withoutLogins(text string) string {
	text = userinfo.ReplaceAllString(text, "://")
	text = s3Query.ReplaceAllString(text, "$1")
	return tokenText.ReplaceAllString(text, "TOKEN")
}

// shortened returns at most n characters of text.
func shortened(text string, n int) string {
	if runes := []rune(text); len(runes) > n {
		return string(runes[:n-3]) + "..."
	}
	return text
}

// printLine prints a line to stdout.
func (c *call) printLine(format string, args ...any) error {
	_, err := fmt.Fprintln(c.out, escapeText(fmt.Sprintf(format, args...)))
	return err
}

// note prints a line to stderr.
func (c *call) note(format string, args ...any) {
	_, _ = fmt.Fprintln(c.errs, escapeText(fmt.Sprintf(format, args...))) // there is nowhere to report the error
}

// printJSON prints v as one line.
func (c *call) printJSON(v any) error {
	line, err := json.Marshal(v)
	if err == nil {
		_, err = c.out.Write(append(escapeJSON([]byte(strings.ToValidUTF8(string(line), "\ufffd"))), '\n'))
	}
	return err
}

// report prints the result of a command: v as JSON with -json, and otherwise the formatted line.
func (c *call) report(v any, format string, args ...any) error {
	if c.json {
		return c.printJSON(v)
	}
	return c.printLine(format, args...)
}

// table prints aligned columns.
type table struct {
	w    *tabwriter.Writer
	text *bytes.Buffer
	out  io.Writer
}

func newTable(out io.Writer, heads ...any) table {
	t := table{text: new(bytes.Buffer), out: out}
	t.w = tabwriter.NewWriter(t.text, 0, 0, 2, ' ', 0)
	if len(heads) > 0 {
		t.row(heads...)
	}
	return t
}

func (t table) row(cells ...any) {
	texts := make([]string, len(cells))
	for i, cell := range cells {
		texts[i] = escapeText(fmt.Sprint(cell))
	}
	_, _ = io.WriteString(t.w, strings.Join(texts, "\t")+"\n") // A bytes.Buffer returns no error.
}

// flush prints the table with one write. A tabwriter makes one for each cell, and a line of the log could come between two of them.
func (t table) flush() error {
	_ = t.w.Flush()
	_, err := t.text.WriteTo(t.out)
	return err
}

// formatAge formats milliseconds as a short duration, such as 3h05m.
func formatAge(ms float64) string {
	switch d := time.Duration(ms * float64(time.Millisecond)); {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%dd", d/(24*time.Hour))
	case d >= time.Hour:
		return fmt.Sprintf("%dh%02dm", d/time.Hour, d%time.Hour/time.Minute)
	case d >= time.Second:
		return d.Truncate(time.Second).String()
	}
	return fmt.Sprintf("%.0fms", max(ms, 0))
}

// formatBytes formats a number of bytes, such as 1.5 MiB.
func formatBytes(bytes int64) string {
	x, unit := float64(bytes), 0
	for ; x >= 1024 && unit < 4; unit++ {
		x /= 1024
	}
	return strconv.FormatFloat(x, 'f', min(unit, 1), 64) + []string{" B", " KiB", " MiB", " GiB", " TiB"}[unit]
}

// counted returns "1 message" or "2 messages".
func counted[T int | int64 | uint64](n T, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// isTerminal reports whether a reader or a writer is a terminal.
func isTerminal(stream any) bool {
	f, ok := stream.(interface{ Stat() (os.FileInfo, error) })
	if !ok {
		return false
	}
	info, err := f.Stat()
	if err != nil || info.Mode()&os.ModeCharDevice == 0 {
		return false
	}
	null, err := os.Stat(os.DevNull)
	return err != nil || !os.SameFile(info, null)
}

// quoteName returns name unchanged, or quoted if it could be mistaken for another name: if it has unprintable characters, or leading,
// trailing or repeated spaces.
func quoteName(name string) string {
	quoted := strconv.Quote(name)
	if len(quoted) == len(name)+2 && strings.Join(strings.Fields(name), " ") == name {
		return name
	}
	return quoted
}

// printer prints lines until an error occurs.
type printer struct {
	out io.Writer
	err error
}

func (p *printer) line(format string, args ...any) {
	if p.err == nil {
		_, p.err = fmt.Fprintf(p.out, format+"\n", args...)
	}
}
