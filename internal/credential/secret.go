package credential

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/boursemq/bourse/storage"
)

// Keys are derived from the results of SecretInFile, ServerMaterial and ClusterMaterial, so these must never change: tokens would become
// invalid, and nodes of two releases would refuse each other. That is why a secret with a mistake is reported, and not repaired.

// minSecretBytes is the minimum length of a secret, which must resist offline guessing from a recorded handshake.
const minSecretBytes = 32

const makeSecret = "make one with `bourse secret` or `openssl rand -base64 32`"

// SecretInFile returns the secret in a file or a variable of the CLI. It removes a byte order mark, surrounding white space, and the UTF-16
// of Windows PowerShell. Raw random bytes stay as they are.
func SecretInFile(content string) string {
	if wide, ok := strings.CutPrefix(content, littleEndian); ok && len(wide)%2 == 0 && isUTF16(wide) {
		content = fromUTF16(wide, binary.LittleEndian)
	}
	if !utf8.ValidString(content) {
		return content
	}
	return trimmed(content)
}

// isUTF16 reports whether content is mostly ASCII in UTF-16. Random bytes never have that many zeros.
func isUTF16(content string) bool { return strings.Count(content, "\x00") > len(content)/4 }

func fromUTF16(content string, order binary.ByteOrder) string {
	return string(utf16.Decode(codeUnits([]byte(content), order)))
}

func trimmed(secret string) string {
	return strings.Trim(strings.TrimPrefix(secret, byteOrderMark), whiteSpace)
}

// ClusterMaterial returns what the keys of a cluster are derived from: the secret without white space and a byte order mark.
func ClusterMaterial(secret string) []byte {
	return []byte(withoutSpace(strings.TrimPrefix(secret, byteOrderMark)))
}

// ServerMaterial returns what a server's key and its tokens are derived from. Unlike ClusterMaterial, it has no enclosing quotes.
func ServerMaterial(secret string) []byte { return []byte(unquoted(string(ClusterMaterial(secret)))) }

// CheckServerSecret returns an error if no server can use secret.
func CheckServerSecret(secret string) error {
	material := string(ServerMaterial(secret))
	if strings.HasPrefix(material, TokenPrefix) {
		return errToken
	}
	return checkSize(secret, material)
}

// CheckClusterSecret returns an error if no node can use secret.
func CheckClusterSecret(secret string) error {
	if filepath.IsAbs(secret) && isFile(secret) {
		return errPath
	}
	return checkSize(secret, trimmed(secret))
}

func checkSize(secret, text string) error {
	size := len(secret) // raw random bytes may contain white space
	if utf8.ValidString(secret) {
		size = len(text)
	}
	switch {
	case size >= minSecretBytes:
		return nil
	case isPath(text):
		return errPath
	}
	return fmt.Errorf("has %d bytes, and needs at least %d random ones; %s", size, minSecretBytes, makeSecret)
}

var (
	errToken = errors.New("is a client's token, not the secret that tokens are made from")
	errPath  = errors.New("is the path of a file; pass the content of that file")

	errNotExpanded = errors.New("is a variable or a command that was not expanded; pass its value")

	variable = regexp.MustCompile(`^(?:\$\(.*\)|\$\{.*\}|\{\{.*\}\}|\$[A-Z_]+|%[A-Z_]+%)$`)
	// In base64, which can begin with a slash, there are capital letters, and no dots, dashes or underscores beside slashes.
	path = regexp.MustCompile(`^(?:(?:~|\.\.?)/[\w./-]+|/[a-z0-9/]+|/[\w./-]*[._-][\w./-]*|[A-Za-z]:\\[\w.\\ -]+)$`)
)

// Mistake returns an error if others know or can guess secret, because it is a token, a path or the name of a variable, or if it is in
// UTF-16. Keys can be derived from it anyway, and tokens or nodes may depend on them. The caller therefore rejects it for a new directory,
// and only warns for an existing one.
func Mistake(secret string) error {
	text := strings.Trim(unquoted(trimmed(secret)), whiteSpace)
	switch {
	case secret == "":
		return nil
	case isUTF16(secret):
		return errors.New("is in UTF-16; save it as UTF-8")
	case strings.Contains(text, TokenPrefix):
		return errToken
	case isPath(text):
		return errPath
	case variable.MatchString(text):
		return errNotExpanded
	}
	return nil
}

// ClusterWeakness returns an error if a secret has its length only because of white space inside it, which is no part of the keys. Earlier
// releases accept such a secret. So the caller forms no new cluster with it, but lets nodes join an existing one.
func ClusterWeakness(secret string) error {
	size, least := len(ClusterMaterial(secret)), minSecretBytes
	if !utf8.ValidString(secret) {
		least = minSecretBytes / 2 // some raw random bytes are white space, but never half of them
	}
	if secret == "" || size >= least {
		return nil
	}
	return fmt.Errorf("has %d bytes without its white space, and needs at least %d random ones; %s", size, minSecretBytes, makeSecret)
}

func isPath(text string) bool { return path.MatchString(text) || isFile(text) }

// isFile reports whether name exists. It does not open the file, which would block if it is a pipe.
func isFile(name string) bool {
	names, _ := storage.OS.ReadDir(filepath.Dir(name)) // usually there is no such directory
	return slices.Contains(names, filepath.Base(name))
}

// Refusal returns the text that rejects a secret with a mistake for a new directory. The secret may be meant for a node that joins a
// cluster, or for clients that already have tokens, so the text says how to proceed in those cases.
func Refusal(mistake error) string {
	return mistake.Error() + ". If tokens or other nodes already depend on this very text, pass it as the previous secret beside a new one"
}

// Warn logs a mistake, unless that is nil, in a secret that stays in use. field names the secret.
func Warn(log *slog.Logger, field string, mistake error) {
	if mistake == nil {
		return
	}
	what, _, _ := strings.Cut(mistake.Error(), "; ") // the remedy for a new directory would lock out clients and nodes here
	log.Warn("a secret is probably not the intended one, and is used as it is", "field", field, "err", what,
		"cure", "rotate to a new secret; correcting this one would change its keys")
}
