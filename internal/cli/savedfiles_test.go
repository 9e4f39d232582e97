package cli

// Goal: each kind of file means the same however an editor or a shell has saved it, or is refused. It is never misread.

import (
	"encoding/binary"
	"encoding/pem"
	"errors"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/credential"
)

func inUTF16(order binary.AppendByteOrder, text string) string {
	var file []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		file = order.AppendUint16(file, unit)
	}
	return string(file)
}

func TestFilesAsPeopleSaveThem(t *testing.T) {
	const word = "Größe🐇队列"
	token := tokenOf(t, testSecret, "worker")
	kinds := map[string]struct {
		text, means string
		read        func(content string) (string, error)
	}{
		"secret": {testSecret, testSecret, func(content string) (string, error) {
			secret := credential.SecretInFile(content)
			return secret, credential.Mistake(secret)
		}},
		"token":    {"# worker\n" + token, token, func(content string) (string, error) { return credential.Token(content), nil }},
		"password": {word, word, credential.Password},
		"logins": {"# users\nann:" + word, word, func(content string) (string, error) {
			passwords, err := passwordsIn(content, "the file")
			return passwords["ann"], err
		}},
		"PEM": {"-----BEGIN X-----\nYWJj\n-----END X-----", "abc", func(content string) (string, error) {
			block, _ := pem.Decode(credential.PEM([]byte(content)))
			if block == nil {
				return "", errors.New("no block")
			}
			return string(block.Bytes), nil
		}},
		"definitions": {"{\n\"queues\": [{\"name\": \"" + word + "\", \"durable\": true}]\n}", word, func(content string) (string, error) {
			d, err := admin.ReadDefinitions(strings.NewReader(content), "")
			if err != nil {
				return "", err
			}
			return d.Declarations[0].(bourse.Queue).Name, nil
		}},
	}
	for name, kind := range kinds {
		t.Run(name, func(t *testing.T) {
			crlf := strings.ReplaceAll(kind.text+"\n", "\n", "\r\n")
			little := inUTF16(binary.LittleEndian, "\ufeff"+crlf)
			big := inUTF16(binary.BigEndian, "\ufeff"+crlf)
			accepted := []string{kind.text, kind.text + "\n", crlf, "\ufeff" + kind.text, "\ufeff" + crlf, little, big}
			refused := []string{
				little[2:], big[2:], inUTF16(binary.LittleEndian, "a:b"), // no byte order mark
				little[:len(little)-1], big + "\xd8\x3d", // half a character
				"\xff\xfe\x00\x00a\x00\x00\x00",            // UTF-32
				strings.Replace(kind.text, "ö", "\xf6", 1), // Latin-1
			}
			switch name {
			case "secret": // keys depend on how it is read, and any bytes may be a secret
				accepted = accepted[:len(accepted)-1]
				refused = []string{big, little[2:], big[2:]}
			case "token", "PEM": // their parsers refuse what is left
				refused = nil
			}
			for _, content := range accepted {
				got, err := kind.read(content)
				require.NoError(t, err, "%q", content)
				require.Equal(t, kind.means, got, "%q", content)
			}
			for _, content := range refused {
				_, err := kind.read(content)
				require.ErrorContains(t, err, "UTF-8", "%q", content)
			}
		})
	}
}
