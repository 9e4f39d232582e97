package s3bucket

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
)

// quotes are those of shells, of Markdown and of word processors.
const quotes = "\"'`‘’“”„«»"

// isBlank includes the characters without a width, such as the byte order mark at the start of a file.
func isBlank(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) }

// unquote removes the quotes around a value, which docker --env-file and cmd.exe leave there. It reports whether there were any.
func unquote(text string) (string, bool) {
	trimmed := strings.TrimFunc(text, isBlank)
	if strings.TrimLeft(trimmed, quotes) == trimmed || strings.TrimRight(trimmed, quotes) == trimmed {
		return text, false
	}
	return strings.Trim(trimmed, quotes), true
}

// cleanURL removes what copying a URL adds to it. Blanks at the end of a prefix stay, since there may be a backup under that very name.
// There can be none under a URL with anything else that it removes, which no release has accepted.
func cleanURL(text string) string {
	text, _ = unquote(text)
	text = strings.TrimRight(strings.TrimLeftFunc(text, isBlank), "\r\n\t")
	if hasPrefix := strings.Count(text, "/") > len("//"); !hasPrefix || strings.Contains(text, "?") {
		return strings.TrimRightFunc(text, isBlank)
	}
	return text
}

// prefixSlips are what gets into a prefix by accident. The group that matches in each pattern is one character.
var prefixSlips = []struct {
	pattern *regexp.Regexp
	what    string
}{
	{regexp.MustCompile(`/( )|( )(?:/|$)`), "a space at its end or beside a slash"},
	{regexp.MustCompile(`([^\pL\pM\pN\pP\pS ])`), "an invisible character"},
	{regexp.MustCompile(`/([` + quotes + `])|([` + quotes + `])/?$`), "a quote"},
	{regexp.MustCompile(`([.,;*>\\])/?$`), "punctuation at its end"},
	{regexp.MustCompile(`(\$)[{(A-Z]|(\{)\{`), "a variable that was not expanded"},
	{regexp.MustCompile(`(&)(?:endpoint|region|style)=`), "a parameter without a ? before it"},
	{regexp.MustCompile(`( )--?offsite`), "an option of the command line"},
}

// checkPrefix refuses a URL whose prefix is probably not the intended one, since a broker would start empty there. It does not correct the
// prefix: a broker that has always had that URL would then start empty instead. A character in percent-encoding is taken as intended.
func checkPrefix(text string) error {
	text, _, _ = strings.Cut(text[len("s3://"):], "?")
	_, prefix, _ := strings.Cut(strings.TrimSuffix(text, "#"), "/")
	for _, slip := range prefixSlips {
		groups := slip.pattern.FindStringSubmatch("/" + prefix)
		if groups == nil {
			continue
		}
		character := strings.Join(groups[1:], "")
		encoded := "%" + strings.ReplaceAll(fmt.Sprintf("% X", character), " ", "%")
		return fmt.Errorf("the URL's prefix has %s, and so names another backup: correct it, or if the backup is under that very name, "+
			"write %+q as %s", slip.what, character, encoded)
	}
	return nil
}
