package credential

import (
	"bytes"
	"encoding/binary"
	"encoding/pem"
	"errors"
	"regexp"
	"slices"
	"strings"
	"unicode/utf16"
)

const (
	whiteSpace    = " \t\r\n"
	byteOrderMark = "\ufeff"
	littleEndian  = "\xff\xfe"
	bigEndian     = "\xfe\xff"
)

// Decode returns the content of a text file without its byte order mark, and converts it to UTF-8 if that is the mark of UTF-16. Notepad
// may add a mark, and PowerShell redirects to UTF-16. Any other content stays as it is, and so does malformed UTF-16, so the result need
// not be valid UTF-8.
func Decode(content []byte) []byte {
	var order binary.ByteOrder
	switch string(content[:min(len(content), 2)]) {
	case littleEndian:
		order = binary.LittleEndian
	case bigEndian:
		order = binary.BigEndian
	default:
		return bytes.TrimPrefix(content, []byte(byteOrderMark))
	}
	units := codeUnits(content[2:], order)
	runes := utf16.Decode(units)
	if len(content)%2 != 0 || !slices.Equal(utf16.Encode(runes), units) {
		return content
	}
	return []byte(string(runes))
}

func codeUnits(raw []byte, order binary.ByteOrder) []uint16 {
	units := make([]uint16, len(raw)/2)
	for i := range units {
		units[i] = order.Uint16(raw[2*i:])
	}
	return units
}

// decoded is Decode that also removes the byte order marks in the middle of concatenated files.
func decoded(content string) string {
	return strings.ReplaceAll(string(Decode([]byte(content))), byteOrderMark, "")
}

// IsBlank reports whether a file or a variable has nothing but white space.
func IsBlank(content string) bool { return strings.Trim(decoded(content), whiteSpace) == "" }

// lines returns the trimmed lines of text that are neither empty nor comments.
func lines(text string) (all []string) {
	for line := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == '\n' || r == '\r' }) {
		line = strings.TrimSpace(line)
		if line != "" && line[0] != '#' {
			all = append(all, line)
		}
	}
	return all
}

// unquoted removes one pair of the quotes that a shell would remove, and that docker's --env-file keeps.
func unquoted(text string) string {
	if n := len(text); n >= 2 && text[0] == text[n-1] && (text[0] == '"' || text[0] == '\'') {
		return text[1 : n-1]
	}
	return text
}

// withoutSpace removes all white space. It works on bytes, since a secret need not be text.
func withoutSpace(text string) string {
	var b strings.Builder
	for i := range len(text) {
		if strings.IndexByte(whiteSpace, text[i]) < 0 {
			b.WriteByte(text[i])
		}
	}
	return b.String()
}

// PEM returns the content of a PEM file as package pem needs it, which would silently skip a block after a byte order mark.
func PEM(content []byte) []byte {
	return []byte(strings.TrimLeft(decoded(string(content)), whiteSpace))
}

// CheckWholePEM returns an error if a PEM file has a block that package pem would silently skip, as in a file that is still being written.
// The text of the error follows the name of the file.
func CheckWholePEM(content []byte) error {
	text := PEM(content)
	begun := bytes.Count(text, []byte("-----BEGIN"))
	block, rest := pem.Decode(text)
	for ; block != nil; block, rest = pem.Decode(rest) {
		begun--
	}
	if begun > 0 || bytes.HasPrefix(bytes.TrimSpace(rest), []byte("-")) {
		return errors.New("has an incomplete PEM block")
	}
	return nil
}

// TokenPrefix begins every token.
const TokenPrefix = "bourse1_"

// assignment matches the beginning of a line that sets a variable, in an env file or a shell.
var assignment = regexp.MustCompile(`^(?i:export\s+|set\s+|\$env:)?([\w.-]+)\s*=`)

// Token returns the token in a file or a variable. It can be lenient, because a token has a checksum.
func Token(content string) string {
	text := strings.Join(lines(decoded(content)), "\n")
	return unquoted(withoutSpace(assignment.ReplaceAllString(text, "")))
}
