package credential

// Goal: a credential means the same however it was saved, or is reported; keys never change; and a good secret is never suspected.

import (
	"encoding/base64"
	"encoding/hex"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	hexSecret    = "3f9a1c7e5b2d48f6a0c9e1b7d3f5a2c48e6b0d9f1a3c5e7b2d4f6a8c0e9b1d37"
	base64Secret = "qL0Zk1o0m3o8b1Yw6mS2cVJr0y7fXh5tN4dE9uGaPiA="
)

func utf16LE(ascii string) string { return strings.Join(strings.Split(ascii, ""), "\x00") + "\x00" }
func utf16BE(ascii string) string { return "\x00" + strings.Join(strings.Split(ascii, ""), "\x00") }

func TestMistakes(t *testing.T) {
	for _, secret := range []string{hexSecret, base64Secret} {
		for form, says := range map[string]string{
			"BOURSE_TOKEN=bourse1_%":      "token",
			"bourse1_%":                   "token",
			"\ufeff%\r\n":                 "",
			"'%'\n":                       "",
			strings.Repeat(" ", 40) + "%": "",
		} {
			err := Mistake(strings.ReplaceAll(form, "%", secret))
			if says == "" {
				require.NoError(t, err, "%q", form)
				continue
			}
			require.ErrorContains(t, err, says, "%q", form)
			require.NotContains(t, err.Error(), secret)
		}
		for _, wide := range []string{littleEndian + utf16LE(secret), bigEndian + utf16BE(secret), utf16LE(secret)} {
			require.ErrorContains(t, Mistake(wide), "UTF-16")
		}
	}
	require.ErrorContains(t, Mistake("$(cat /run/secrets/bourse-production)"), "not expanded")

	t.Chdir(t.TempDir())
	const relative = "TheSecretOfOurProductionCluster2026"
	require.NoError(t, Mistake(relative))
	require.NoError(t, os.WriteFile(relative, nil, 0o600))
	for _, name := range []string{relative, "/run/secrets/Bourse_prod", "/run/secrets/bourse", "./secret.txt", `C:\bourse\secret.txt`} {
		require.ErrorContains(t, Mistake(name), "path", name)
	}
	absolute, err := filepath.Abs(relative)
	require.NoError(t, err)
	require.ErrorContains(t, CheckClusterSecret(absolute), "path")
	require.NoError(t, CheckServerSecret(absolute), "tokens may have been made from it")
	require.ErrorContains(t, CheckServerSecret("./secret.txt"), "path")
}

func TestGoodSecretsHaveNoMistake(t *testing.T) {
	random := rand.NewChaCha8([32]byte{})
	for range 300 {
		raw, password := make([]byte, 64), make([]byte, 40)
		random.Read(raw)
		for i := range password {
			password[i] = '!' + raw[i]%94
		}
		long, digits := base64.StdEncoding.EncodeToString(raw), hex.EncodeToString(raw[:32])
		for _, secret := range []string{
			string(raw[:32]), digits, digits[:60] + "\n" + digits[60:], long[:64] + "\r\n" + long[64:], "/" + long[1:43] + "=",
			base64.RawURLEncoding.EncodeToString(raw[:32]), string(password), "prod-" + digits, "a phrase of words, which is long enough",
		} {
			require.NoError(t, Mistake(secret), "%q", secret)
		}
	}
}

// Keys are derived from these results.
func TestMaterialIsFrozen(t *testing.T) {
	for content, want := range map[string][2]string{
		"\ufeff a b\r\n":                   {"ab", "ab"},
		"\"a b\"\n":                        {"ab", `"ab"`},
		"# c\nS=ab\n":                      {"#cS=ab", "#cS=ab"},
		littleEndian + utf16LE("ab\r\n"):   {"ab", "ab"},
		bigEndian + utf16BE("ab\n"):        {"\xfe\xff\x00a\x00b\x00", "\xfe\xff\x00a\x00b\x00"},
		utf16LE("ab"):                      {"a\x00b\x00", "a\x00b\x00"},
		littleEndian + "\x80\xa0 \x85\x0b": {"\xff\xfe\x80\xa0\x85\x0b", "\xff\xfe\x80\xa0\x85\x0b"},
	} {
		secret := SecretInFile(content)
		require.Equal(t, want, [2]string{string(ServerMaterial(secret)), string(ClusterMaterial(secret))}, "%q", content)
	}
}

func TestTokenAndPEM(t *testing.T) {
	const token = TokenPrefix + "ab-c_d"
	for _, content := range []string{
		token, "\ufeff'" + token + "'\r\n", "# worker\nexport BOURSE_TOKEN=\"" + token + "\"\n", bigEndian + utf16BE(token),
	} {
		require.Equal(t, token, Token(content), "%q", content)
	}
	require.Equal(t, "first\nsecond\n", string(PEM([]byte("\ufefffirst\n\ufeffsecond\n"))))
}

func TestLogins(t *testing.T) {
	const plain = "ann:s3cret:x\nbob:it's#2"
	for _, content := range []string{
		plain, "\ufeff# users\r\n ann : s3cret:x \r\n\r\n\ufeffbob:it's#2\r\n", "ann:s3cret:x\rbob:it's#2\r", `"` + plain + `"`,
		"\"ann:s3cret:x\"\n\"bob:it's#2\"\n", littleEndian + utf16LE(plain), bigEndian + utf16BE(plain),
	} {
		logins, err := Logins(content)
		require.NoError(t, err, "%q", content)
		require.Equal(t, []Login{{"ann", "s3cret:x"}, {"bob", "it's#2"}}, logins, "%q", content)
	}
	for _, deliberate := range []string{"user:password", "CN=ann:s3cret", "name:s3cret", "ann:\"s3cret", "ann:a phrase: s3cret"} {
		_, err := Logins(deliberate)
		require.NoError(t, err, deliberate)
	}
	for content, says := range map[string]string{
		"USER:PASSWORD":                  "login 1 is a title",
		"username:password\nann:s3cret":  "login 1 is a title",
		"ann:s3cret\n<user>:<password>":  "login 2 is a title",
		"user: ann\npassword: s3cret":    "login 2 is a title",
		`"ann":"s3cret"`:                 "quotes",
		`ann:'s3cret'`:                   "quotes",
		"“ann:s3cret”":                   "quotes",
		"BOURSE_LOGIN=ann:s3cret":        "variable",
		"; staff: all\nann:s3cret":       "comment",
		"ann:s3cret # hers":              "comment",
		"ann:s3cret,bob:other":           "several",
		"ann:$2y$05$s3cret":              "hash",
		"amqp://ann:s3cret@broker:5672/": "URL",
		"ann:s3cret\u200b":               "invisible",
		"ann:s3cret\xe9":                 "UTF-8",
		"ann:s3cret\nann:other":          "repeats",
		"ann,s3cret":                     "is not USER:PASSWORD",
	} {
		_, err := Logins(content)
		require.ErrorContains(t, err, says, "%q", content)
		require.NotContains(t, err.Error(), "s3cret")
	}
}

func TestWhiteSpaceDoesNotMakeASecretLong(t *testing.T) {
	for _, gap := range []string{" ", "\t", "\r\n"} {
		for _, first := range []string{"a", "\xff"} {
			weak := first + strings.Repeat(gap, 30) + "b"
			require.NoError(t, CheckClusterSecret(weak), "existing clusters have such secrets")
			require.ErrorContains(t, ClusterWeakness(weak), "has 2 bytes without its white space")
		}
	}
	require.Error(t, ClusterWeakness(hexSecret[:16]+" "+hexSecret[:15]))
	for _, good := range []string{"", hexSecret[:16] + "\n" + hexSecret[:16], "\xff\t \n" + hexSecret[:28]} {
		require.NoError(t, ClusterWeakness(good))
	}
}
