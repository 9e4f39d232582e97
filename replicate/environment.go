package replicate

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/bytesize"
	"github.com/boursemq/bourse/internal/credential"
)

// ConfigFromEnv returns the Config that the environment describes, with the variables of bourse-node serve, which the Helm chart sets:
//
//	BOURSE_DIR, BOURSE_JOIN (with commas), BOURSE_EXPECT, BOURSE_NAME, BOURSE_CLUSTER, BOURSE_REPLICAS, BOURSE_RESTORE_ID
//	BOURSE_RAFT_LISTEN (default ":7000"), BOURSE_ADVERTISE, BOURSE_RTT, BOURSE_REPLACE_AFTER
//	BOURSE_GROUPS, BOURSE_MIN_FREE_DISK, BOURSE_NO_REJOIN, BOURSE_KEEP_DAMAGED, BOURSE_HOLD_FEATURES, BOURSE_FAST_TRANSIENT
//	BOURSE_RAFT_CA, BOURSE_RAFT_CERT, BOURSE_RAFT_KEY, BOURSE_RAFT_CERT_NAME
//	BOURSE_ZONE, BOURSE_SECRET, BOURSE_PREVIOUS_SECRET; each of these also with _FILE, which names a file with the value, and wins
//
// An empty variable counts as unset. The error names each variable that cannot be parsed or whose file cannot be read. Start validates the
// values.
func ConfigFromEnv() (Config, error) {
	var e environment
	cfg := Config{
		Dir:            e.text("DIR"),
		Join:           strings.Fields(strings.ReplaceAll(e.text("JOIN"), ",", " ")),
		Expect:         parseVariable(&e, "EXPECT", "a number", strconv.Atoi),
		Name:           e.text("NAME"),
		Cluster:        e.text("CLUSTER"),
		Replicas:       parseVariable(&e, "REPLICAS", "a number", strconv.Atoi),
		RestoreID:      e.text("RESTORE_ID"),
		Listen:         cmp.Or(e.text("RAFT_LISTEN"), ":7000"),
		Advertise:      e.text("ADVERTISE"),
		RTT:            parseVariable(&e, "RTT", "a time such as 50ms", time.ParseDuration),
		ReplaceAfter:   parseVariable(&e, "REPLACE_AFTER", "a time such as 10m", time.ParseDuration),
		Groups:         parseVariable(&e, "GROUPS", "a number", strconv.Atoi),
		MinFreeDisk:    parseVariable(&e, "MIN_FREE_DISK", "a size such as 64MiB", parseSize),
		NoRejoin:       parseVariable(&e, "NO_REJOIN", "true or false", strconv.ParseBool),
		KeepDamaged:    parseVariable(&e, "KEEP_DAMAGED", "true or false", strconv.ParseBool),
		HoldFeatures:   parseVariable(&e, "HOLD_FEATURES", "true or false", strconv.ParseBool),
		FastTransient:  parseVariable(&e, "FAST_TRANSIENT", "true or false", strconv.ParseBool),
		CAFile:         e.text("RAFT_CA"),
		CertFile:       e.text("RAFT_CERT"),
		KeyFile:        e.text("RAFT_KEY"),
		CertName:       e.text("RAFT_CERT_NAME"),
		Zone:           strings.TrimSpace(e.content("ZONE")),
		Secret:         credential.SecretInFile(e.content("SECRET")),
		PreviousSecret: credential.SecretInFile(e.content("PREVIOUS_SECRET")),
	}
	if len(cfg.Join) == 0 {
		e.errs = append(e.errs, errors.New("BOURSE_JOIN is not set"))
	}
	if e.errs != nil {
		return Config{}, fmt.Errorf("replicate: read the environment: %w", errors.Join(e.errs...))
	}
	return cfg, nil
}

// environment reads variables, and collects their errors.
type environment struct{ errs []error }

func (e *environment) text(name string) string { return strings.TrimSpace(os.Getenv("BOURSE_" + name)) }

// content returns a value that may come from a file. Its error does not quote the file's name, which may be a secret by mistake.
func (e *environment) content(name string) string {
	file := e.text(name + "_FILE")
	if file == "" {
		return os.Getenv("BOURSE_" + name)
	}
	content, err := os.ReadFile(file)
	if err != nil {
		e.errs = append(e.errs, fmt.Errorf("cannot read the file of BOURSE_%s_FILE: %w", name, errors.Unwrap(err)))
	} else if credential.IsBlank(string(content)) {
		e.errs = append(e.errs, fmt.Errorf("the file of BOURSE_%s_FILE is empty", name))
	}
	return string(content)
}

func parseVariable[T any](e *environment, name, want string, parse func(string) (T, error)) (value T) {
	text := e.text(name)
	if text == "" {
		return value
	}
	value, err := parse(text)
	if err != nil {
		e.errs = append(e.errs, fmt.Errorf("BOURSE_%s is %.64q, want %s", name, text, want))
	}
	return value
}

func parseSize(text string) (int64, error) {
	n, ok := bytesize.Parse(text)
	if !ok {
		return 0, strconv.ErrSyntax
	}
	return n, nil
}
