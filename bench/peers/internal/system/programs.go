package system

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/bench/peers/internal/process"
)

// server describes a program that is not part of this module.
type server struct {
	title, program string
	least          string // the oldest version that has the settings in use
	conda          string // its package in conda-forge; "": there is none
	debian         string // a pattern for Debian's directories, if it is not on PATH there
	version        func(ctx context.Context, path string) (string, error)
}

var (
	rabbitServer   = &server{"RabbitMQ", "rabbitmq-server", "4.0", "rabbitmq-server", "/usr/lib/rabbitmq/bin", rabbitVersion}
	natsServer     = &server{"nats-server", "nats-server", "2.10", "", "/usr/sbin", printedVersion}
	postgresServer = &server{"PostgreSQL", "postgres", "14.0", "postgresql", "/usr/lib/postgresql/*/bin", printedVersion}
	redisServer    = &server{"Redis", "redis-server", "6.2", "redis-server", "", printedVersion}
)

// natsModule is built from source, because conda-forge has no nats-server and Debian 12's cannot fsync each message. Later versions
// need Go 1.27.
const natsModule = "github.com/nats-io/nats-server/v2@v2.15.3"

// MissingError says why a system cannot run on this machine.
type MissingError struct{ Reason string }

func (e *MissingError) Error() string { return e.Reason }

// Programs says where to look for servers.
type Programs struct {
	Prefix     string // an absolute path; its directory bin comes before Debian's directories and PATH
	PrefixOnly bool   // look nowhere else
}

// installed is a server that was found.
type installed struct{ path, version string }

// beside returns the path of another program of the same package.
func (i installed) beside(program string) string { return filepath.Join(filepath.Dir(i.path), program) }

// find returns the first installation that is recent enough.
func (p Programs) find(ctx context.Context, s *server) (installed, error) {
	var dirs []string
	if p.Prefix != "" {
		dirs = append(dirs, filepath.Join(p.Prefix, "bin"))
	}
	if !p.PrefixOnly {
		debian, _ := filepath.Glob(s.debian) // the patterns are valid
		slices.Reverse(debian)
		dirs = slices.Concat(dirs, debian, filepath.SplitList(os.Getenv("PATH")))
	}
	reason := ""
	for _, dir := range dirs {
		path := filepath.Join(dir, s.program)
		if _, err := exec.LookPath(path); err != nil || !filepath.IsAbs(path) {
			continue
		}
		switch version, err := s.version(ctx, path); {
		case ctx.Err() != nil:
			return installed{}, ctx.Err()
		case err != nil:
			reason = cmp.Or(reason, fmt.Sprintf("%s does not tell its version: %v", s.program, err))
		case slices.Compare(numbers(version), numbers(s.least)) < 0:
			reason = cmp.Or(reason, fmt.Sprintf("%s is version %s, and %s or later is needed", s.program, version, s.least))
		default:
			return installed{path, version}, nil
		}
	}
	return installed{}, &MissingError{cmp.Or(reason, s.program+" is not installed")}
}

var versionPattern = regexp.MustCompile(`\d+(\.\d+)+`)

func numbers(version string) (all []int) {
	for part := range strings.SplitSeq(version, ".") {
		n, _ := strconv.Atoi(part) // it has matched versionPattern
		all = append(all, n)
	}
	return all
}

func printedVersion(ctx context.Context, path string) (string, error) {
	out, err := process.Output(exec.CommandContext(ctx, path, "--version"))
	version := versionPattern.FindString(out)
	if err == nil && version == "" {
		err = fmt.Errorf("it printed %q", out)
	}
	return version, err
}

// Install puts the servers that Prefix lacks there, and writes the installers' output to log. It goes on after an error.
func (p Programs) Install(ctx context.Context, log io.Writer) (err error) {
	lacks := func(s *server) bool {
		_, err := Programs{Prefix: p.Prefix, PrefixOnly: true}.find(ctx, s)
		return err != nil
	}
	run := func(name string, args ...string) {
		fmt.Fprintln(log, name, strings.Join(args, " "))
		cmd := exec.CommandContext(ctx, name, args...)
		cmd.Stdout = log
		cmd.Stderr = log
		cmd.Env = append(os.Environ(), "GOBIN="+filepath.Join(p.Prefix, "bin"))
		if failure := cmd.Run(); failure != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", name, failure))
		}
	}
	var packages []string
	for _, s := range []*server{rabbitServer, postgresServer, redisServer} {
		if lacks(s) {
			packages = append(packages, s.conda)
		}
	}
	if len(packages) > 0 {
		// `create` would replace an environment that exists, and refuses any other directory that does.
		verb := "create"
		if _, err := os.Stat(p.Prefix); err == nil {
			verb = "install"
			_ = os.Mkdir(filepath.Join(p.Prefix, "conda-meta"), 0o755) // it marks an environment; micromamba reports if it is not there
		}
		run("micromamba", append([]string{verb, "-y", "-q", "-p", p.Prefix, "--override-channels", "-c", "conda-forge"}, packages...)...)
	}
	if lacks(natsServer) {
		run("go", "install", natsModule)
	}
	return err
}
