package credential

import (
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Login is a user with a password. Neither is empty.
type Login struct{ User, Password string }

// LoginError says which login cannot be used.
type LoginError struct {
	Number int    // from 1, without comments and empty lines
	Reason string // what follows "login N"
}

func (e *LoginError) Error() string { return "login " + strconv.Itoa(e.Number) + " " + e.Reason }

// Logins reads lines of USER:PASSWORD. It ignores lines that begin with #, white space around both parts, and quotes around a line or the
// whole text. It refuses a line that would admit somebody unintended, or nobody. The error is a *LoginError.
func Logins(content string) ([]Login, error) {
	text := strings.TrimSpace(decoded(content))
	if inner := unquoted(text); inner != text && !strings.Contains(inner, text[:1]) {
		text = inner
	}
	var all []Login
	rows := lines(text)
	for i, line := range rows {
		login, reason := parseLogin(line)
		switch {
		case reason != "":
		case isTitle(login, len(rows)):
			reason = "is a title or a placeholder; remove it, or begin its line with #"
		case slices.ContainsFunc(all, func(other Login) bool { return other.User == login.User }):
			reason = "repeats a user"
		}
		if reason != "" {
			return nil, &LoginError{Number: i + 1, Reason: reason}
		}
		all = append(all, login)
	}
	return all, nil
}

// Password returns the password in a file or a variable as a person would type it: without the white space and the quotes around it. It
// is empty if there is none. The text of an error follows the name of the source.
func Password(content string) (string, error) {
	password := strings.TrimSpace(unquoted(strings.TrimSpace(decoded(content))))
	switch {
	case !isUTF8(password):
		return "", errors.New("is not in UTF-8; save it as text in that encoding")
	case strings.ContainsAny(password, "\r\n"):
		return "", errors.New("has several lines; keep only the password")
	case strings.ContainsFunc(password, isInvisible):
		return "", errors.New("has an invisible character; remove it")
	case variable.MatchString(password):
		return "", errNotExpanded
	}
	return password, nil
}

const quotes = "\"'`“”„‘’"

var (
	loginVariable = regexp.MustCompile(`(?i)bourse|login`)
	otherComment  = regexp.MustCompile(`^(?:;|//|--\s)`)
	severalLogins = regexp.MustCompile(`^[\w.@-]+:[\w+/=-]+(?:(?:[,;]\s*|\\n)[\w.@-]+:[\w+/=-]+)+$`)
	passwordHash  = regexp.MustCompile(`^(?:\$(?:2[aby]|apr1|5|6)\$|\{SHA\})`)
	loginURL      = regexp.MustCompile(`^(?:amqp|http)s?://`)
	userTitle     = regexp.MustCompile(`(?i)^[<\[]?(?:user[ _-]?(?:name)?|name|login)[>\]]?$`)
	passwordTitle = regexp.MustCompile(`(?i)^[<\[]?(?:pass(?:word|wd)?|pwd?)[>\]]?$`)
)

// parseLogin returns a reason if line is no login.
func parseLogin(line string) (_ Login, reason string) {
	if inner := unquoted(line); inner != line && !strings.Contains(inner, line[:1]) {
		line = inner
	}
	user, password, _ := strings.Cut(line, ":")
	user = strings.TrimSpace(user)
	password = strings.TrimSpace(password)
	name := assignment.FindStringSubmatch(line)
	switch {
	case !isUTF8(line):
		reason = "is not in UTF-8; save the file in that encoding"
	case user == "" || password == "":
		reason = "is not USER:PASSWORD"
	case strings.ContainsFunc(line, isInvisible):
		reason = "is not USER:PASSWORD, since it has an invisible character"
	case name != nil && loginVariable.MatchString(name[1]):
		reason = "begins with the name of a variable; keep only what follows the ="
	case otherComment.MatchString(line):
		reason = "looks like a comment, which must begin with #"
	case strings.Contains(line, " #"):
		reason = "ends with a comment, which needs its own line"
	case beginsWithQuote(user) || beginsWithQuote(password) && strings.TrimRight(password, quotes) != password:
		reason = "has quotes around its user or password; remove them"
	case severalLogins.MatchString(line):
		reason = "looks like several logins, each of which needs its own line"
	case passwordHash.MatchString(password):
		reason = "has the hash of a password; write the password itself"
	case loginURL.MatchString(line):
		reason = "is a URL; keep only its USER:PASSWORD"
	}
	return Login{User: user, Password: password}, reason
}

// isUTF8 refuses zeros, since ASCII in UTF-16 without a byte order mark is valid UTF-8 too.
func isUTF8(text string) bool { return utf8.ValidString(text) && !strings.Contains(text, "\x00") }

func isInvisible(r rune) bool { return unicode.IsControl(r) || unicode.Is(unicode.Cf, r) }

func beginsWithQuote(s string) bool { return strings.TrimLeft(s, quotes) != s }

// isTitle reports whether l, one of count logins, only names the columns, or is the second line of "user: ann" and "password: …". A single
// lower-case user:password is accepted as a login, since that is how people try out a server.
func isTitle(l Login, count int) bool {
	if count > 1 && strings.EqualFold(l.User, "password") {
		return true
	}
	plain := strings.Trim(l.User+l.Password, "abcdefghijklmnopqrstuvwxyz") == ""
	return userTitle.MatchString(l.User) && passwordTitle.MatchString(l.Password) && (count > 1 || !plain)
}
