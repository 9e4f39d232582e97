package system

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/boursemq/bourse/bench"
	"github.com/boursemq/bourse/bench/peers/internal/process"
)

// postgresSettings follow PostgreSQL's advice for a server with much writing. Those for durability are its defaults.
var postgresSettings = []string{"shared_buffers=1GB", "max_wal_size=4GB", "fsync=on", "synchronous_commit=on"}

// postgresConnections gives each publisher of the job API a connection, so that their commits share an fsync, and leaves some for River.
const postgresConnections = 80

// Postgres is a server for a measurement that brings its own clients.
type Postgres struct {
	URL      string
	Dir      string // on the same disk, and removed by Close
	Version  string
	Settings []string

	group *process.Group
}

// StartPostgres starts a server with an empty database. It returns a *MissingError if PostgreSQL is not installed.
func StartPostgres(ctx context.Context, env Env) (*Postgres, error) {
	server, err := env.Programs.find(ctx, postgresServer)
	if err != nil {
		return nil, err
	}
	dir, err := bench.Dir(env.Dir)
	if err != nil {
		return nil, err
	}
	r := &Running{server: server, group: &process.Group{Dir: dir}}
	pool, err := startPostgres(ctx, r)
	if err != nil {
		return nil, errors.Join(err, r.group.Close())
	}
	defer pool.Close()
	r.uses(postgresServer.title+" "+server.version+", River", "github.com/riverqueue/river")
	r.uses("pgx", "github.com/jackc/pgx/v5")
	return &Postgres{URL: pool.Config().ConnString(), Dir: dir, Version: r.Version, Settings: postgresSettings, group: r.group}, nil
}

// Close stops the server and removes its data. It also reports if the server has exited by itself.
func (p *Postgres) Close() error {
	failure := p.group.Failure()
	return errors.Join(failure, p.group.Close())
}

// startPostgres creates a database and starts its server.
func startPostgres(ctx context.Context, r *Running, moreSettings ...string) (*pgxpool.Pool, error) {
	program, err := filepath.EvalSymlinks(r.server.path)
	if err != nil {
		return nil, err
	}
	ports, err := process.Ports(1)
	if err != nil {
		return nil, err
	}
	dir, password := r.group.Dir, rand.Text()
	data, passwordFile := filepath.Join(dir, "data"), filepath.Join(dir, "password")
	if err := os.WriteFile(passwordFile, []byte(password), 0o600); err != nil {
		return nil, err
	}
	owner, err := unprivileged(dir, passwordFile)
	if err != nil {
		return nil, err
	}

	initdb := exec.CommandContext(ctx, filepath.Join(filepath.Dir(program), "initdb"),
		"-D", data, "-U", "bench", "-A", "scram-sha-256", "--pwfile", passwordFile, "-E", "UTF8", "--no-locale", "--no-sync")
	initdb.Dir = dir
	initdb.SysProcAttr = &syscall.SysProcAttr{Credential: owner}
	if _, err := process.Output(initdb); owner != nil && errors.Is(err, fs.ErrPermission) {
		return nil, &MissingError{"PostgreSQL does not run as root, and the user nobody cannot reach its programs or the data directory"}
	} else if err != nil {
		return nil, err
	}
	cmd := exec.Command(program, "-D", data, "-h", "127.0.0.1", "-p", strconv.Itoa(ports[0]), "-k", "")
	for _, setting := range slices.Concat(postgresSettings, moreSettings) {
		cmd.Args = append(cmd.Args, "-c", setting)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: owner}
	if _, err := r.group.Start("postgres", cmd, syscall.SIGQUIT); err != nil { // SIGKILL would leak its shared memory
		return nil, err
	}

	pool, err := pgxpool.New(ctx, fmt.Sprintf("postgres://bench:%s@%s/postgres?sslmode=disable&pool_max_conns=%d",
		password, process.Address(ports[0]), postgresConnections))
	if err != nil {
		return nil, err
	}
	if err := r.group.Await(ctx, "PostgreSQL", pool.Ping); err != nil {
		pool.Close()
		return nil, err
	}
	return pool, nil
}

// unprivileged returns nil unless this process is root. Then it gives the files to the user nobody, and returns that user.
func unprivileged(files ...string) (*syscall.Credential, error) {
	if os.Geteuid() != 0 {
		return nil, nil
	}
	nobody, err := user.Lookup("nobody")
	if err != nil {
		return nil, err
	}
	uid, uidErr := strconv.Atoi(nobody.Uid)
	gid, gidErr := strconv.Atoi(nobody.Gid)
	if err := errors.Join(uidErr, gidErr); err != nil {
		return nil, err
	}
	for _, file := range files {
		err = errors.Join(err, os.Lchown(file, uid, gid))
	}
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, err
}
