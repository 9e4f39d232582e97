package databases

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// product describes a database server. In commands, the first word is a program of the product, $PREFIX is where that is installed, and
// $DIR is the server's directory.
type product struct {
	title      string
	install    string // how to get it
	initialize []string
	settings   string // for a product without initialize, the content of $DIR/settings
	run        []string
	quit       syscall.Signal // ends it at once, and leaves nothing outside its directory
	driver     string
	admin      string // a database that always exists
	dsn        func(dir, database string) string
}

var postgres = &product{
	title:      "PostgreSQL",
	install:    "`export BOURSE_TEST_SERVERS=$(.ci/databases)` in the root of the repository, or `apt-get install postgresql`",
	initialize: []string{"initdb", "-D", "$DIR/data", "-U", "test", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync"},
	run: []string{
		"postgres", "-D", "$DIR/data", "-k", "$DIR", "-p", "5432", "-c", "listen_addresses=",
		"-c", "fsync=on", "-c", "synchronous_commit=on", "-c", "shared_buffers=16MB", "-c", "max_connections=200",
		"-c", "dynamic_shared_memory_type=mmap", // in its directory, not in /dev/shm
		"-c", "recovery_init_sync_method=syncfs", // instead of an fsync for each file of each database
	},
	quit:   syscall.SIGQUIT, // SIGKILL would leak a segment of shared memory
	driver: "pgx",
	admin:  "postgres",
	dsn: func(dir, database string) string {
		return fmt.Sprintf("host=%s port=5432 user=test dbname=%s sslmode=disable", dir, database)
	},
}

// innoDB has the settings that MySQL and MariaDB share.
var innoDB = []string{
	"--no-defaults", "--datadir=$DIR/data", "--tmpdir=$DIR", "--socket=$DIR/socket", "--pid-file=$DIR/pid", "--skip-networking",
	"--innodb-flush-log-at-trx-commit=1", "--innodb-buffer-pool-size=32M", "--performance-schema=OFF", "--max-connections=200",
	"--skip-log-bin",
}

var mySQL = &product{
	title:      "MySQL",
	install:    "`export BOURSE_TEST_SERVERS=$(.ci/databases)` in the root of the repository",
	initialize: slices.Concat([]string{"mysqld"}, innoDB, mySQLOnly, []string{"--initialize-insecure"}),
	run:        slices.Concat([]string{"mysqld"}, innoDB, mySQLOnly, []string{"--mysqlx=OFF"}),
	quit:       syscall.SIGKILL,
	driver:     "mysql",
	admin:      "mysql",
	dsn:        mySQLDSN,
}

// mySQLOnly saves CPU time: the log's own threads spin while they wait, and a socket needs no keys.
var mySQLOnly = []string{
	"--innodb-redo-log-capacity=16M", "--innodb-log-writer-threads=OFF", "--auto-generate-certs=OFF", "--tls-version=",
	"--secure-file-priv=NULL",
}

var mariaDB = &product{
	title:   "MariaDB",
	install: "`apt-get install mariadb-server`",
	initialize: []string{
		"mariadb-install-db", "--no-defaults", "--datadir=$DIR/data", "--auth-root-authentication-method=normal", "--skip-test-db",
		"--basedir=$PREFIX", "--skip-name-resolve", "--innodb-log-file-size=16M",
	},
	run:    slices.Concat([]string{"mariadbd"}, innoDB, []string{"--innodb-log-file-size=16M"}),
	quit:   syscall.SIGKILL,
	driver: "mysql",
	admin:  "mysql",
	dsn:    mySQLDSN,
}

func mySQLDSN(dir, database string) string {
	return fmt.Sprintf("root@unix(%s/socket)/%s", dir, database)
}

// installation is a product that was found.
type installation struct {
	prefix  string // its programs are in bin and sbin
	version string
}

// program returns the path of one of its programs.
func (i installation) program(name string) string {
	if path, err := exec.LookPath(filepath.Join(i.prefix, "sbin", name)); err == nil {
		return path
	}
	return filepath.Join(i.prefix, "bin", name)
}

// searchPath returns the directories in which servers are looked for.
func searchPath(prefixes []string) []string {
	var dirs []string
	for _, prefix := range prefixes {
		dirs = append(dirs, filepath.Join(prefix, "bin"), filepath.Join(prefix, "sbin"))
	}
	debian, _ := filepath.Glob("/usr/lib/postgresql/*/bin") // the pattern is valid
	slices.Reverse(debian)
	return slices.Concat(dirs, debian, []string{"/usr/sbin"}, filepath.SplitList(os.Getenv("PATH")))
}

// find returns the first installation in dirs. Its error says how to install the product.
func (p *product) find(dirs []string) (installation, error) {
	for _, dir := range dirs {
		path, err := filepath.Abs(filepath.Join(dir, p.run[0]))
		if err == nil {
			path, err = filepath.EvalSymlinks(path)
		}
		// Debian's mysqld is a link to mariadbd, which must not pass for MySQL.
		if err != nil || filepath.Base(path) != p.run[0] {
			continue
		}
		out, err := exec.Command(path, "--version").CombinedOutput()
		if err != nil {
			return installation{}, fmt.Errorf("%s --version: %w: %s", path, err, out)
		}
		version := strings.TrimSpace(strings.TrimPrefix(string(out), path))
		return installation{prefix: filepath.Dir(filepath.Dir(path)), version: version}, nil
	}
	return installation{}, fmt.Errorf("%s is not installed: run %s", p.title, p.install)
}
