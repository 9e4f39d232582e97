//go:build linux && long

package deploy

import (
	"crypto/rand"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// service is a service of Compose, or a systemd unit on one machine.
type service struct {
	*container
	command, healthCheck []string
	main                 *process
}

func (s *service) up() { s.main = s.start(false, s.command...) }

func (s *service) down() {
	s.main.cmd.Process.Signal(syscall.SIGTERM)
	expect(s.main.wait() == 0, "%s has not stopped cleanly: %s", s.name, s.main.tail())
}

func (s *service) awaitHealthy() {
	await(s.name+" to be healthy", 500*time.Millisecond, func() string {
		expect(!isClosed(s.main.ended), "%s has ended: %s", s.name, s.main.tail())
		output, status := s.exec(s.healthCheck...)
		return unless(status == 0, "%s", output)
	})
}

func (s *service) cli(args ...string) string {
	return s.mustExec(slices.Concat([]string{s.command[0], "-at", "localhost:7001"}, args)...)
}

// exercise starts services, and restarts each under load. stop stops one of them.
func exercise(s *site, services []*service, stop func(*service)) *load {
	s.newAddress()
	var addresses []string
	for _, one := range services {
		s.setName(one.hostname, one.network.ip)
		addresses = append(addresses, one.hostname+":7001")
	}
	for _, one := range services {
		one.up()
	}
	for _, one := range services {
		one.awaitHealthy()
	}
	first := services[0]
	l := startLoad(strings.Join(addresses, ","), first.mustExec(first.command[0], "token", "load"), nil)
	for _, one := range services {
		l.awaitProgress()
		stop(one)
		one.up()
		one.awaitHealthy()
	}
	first.cli("cluster", "-wait", hangTimeout.String())
	s.say("healthy after a restart of each; %s", l.check(first.cli))
	return l
}

type composeFile struct {
	Name, Networks, Volumes noEffect
	Environment             noEffect `json:"x-environment"`
	Node                    noEffect `json:"x-node"`
	Services                map[string]struct {
		Build       struct{ Context, Dockerfile string }
		Command     []string
		Entrypoint  *struct{}
		Environment map[string]string
		Healthcheck struct {
			Test     []string
			Interval noEffect
		}
		Ports []struct {
			HostIP                    string `json:"host_ip"`
			Target                    uint16
			Mode, Published, Protocol noEffect
		}
		Volumes []struct {
			Source, Target string
			Type, Volume   noEffect
		}
		Networks, Restart noEffect
		// Every container of the test is confined in these ways.
		ReadOnly    noEffect `json:"read_only"`
		CapDrop     noEffect `json:"cap_drop"`
		SecurityOpt noEffect `json:"security_opt"`
		Grace       noEffect `json:"stop_grace_period"`
	}
}

func composeOne(s *site) { compose(s, "one-node.yaml", (*service).down) }

func composeThree(s *site) {
	compose(s, "three-nodes.yaml", func(one *service) {
		one.mustExec("bourse-node", "prestop")
		one.down()
	})
}

func compose(s *site, name string, stop func(*service)) {
	env := s.dirWith(map[string][]byte{".env": []byte("BOURSE_SECRET=" + rand.Text() + rand.Text() + "\nBOURSE_LOGIN=admin:password\n")})
	file := decode[composeFile]([]byte(run(*composeProgram, "-f", repository+"/deploy/compose/"+name, "--env-file", env+"/.env",
		"config", "--format", "json")))
	im, volumes := loadImage(bourseImage), map[string]string{}
	var services []*service
	var published []netip.AddrPort
	for _, name := range slices.Sorted(maps.Keys(file.Services)) {
		spec := file.Services[name]
		_, err := os.Stat(filepath.Join(spec.Build.Context, spec.Build.Dockerfile))
		must(err)
		c := &container{site: s, name: name, hostname: name, network: s.newNetwork(), image: im, user: parseUser(im.User)}
		for variable, value := range spec.Environment {
			c.env = append(c.env, variable+"="+value)
		}
		for _, v := range spec.Volumes {
			if volumes[v.Source] == "" { // a new volume is a copy of the directory in the image
				volumes[v.Source] = s.newDir(v.Source)
				run("cp", "-aT", im.Root+v.Target, volumes[v.Source])
			}
			c.mounts = append(c.mounts, mount{from: volumes[v.Source], to: v.Target})
		}
		for _, port := range spec.Ports {
			expect(port.HostIP == "127.0.0.1", "%s publishes a port on all interfaces", name)
			published = append(published, netip.AddrPortFrom(c.network.ip, port.Target))
		}
		services = append(services, &service{container: c.create(), command: spec.Command, healthCheck: spec.Healthcheck.Test[1:]})
	}
	exercise(s, services, stop)
	for _, address := range published {
		if address.Port() != 7001 { // the load has used that
			_, err := httpGet(address, "/metrics", *hangTimeout)
			must(err)
		}
	}
	s.say("the backup is %s", strings.TrimSpace(services[0].cli("backup", "-keep", "7", "/backups")))
}

// readSettings returns the lines NAME=VALUE of a unit or an environment file.
func readSettings(name string) (all []string) {
	text, err := os.ReadFile(repository + "/deploy/systemd/" + name)
	must(err)
	for line := range strings.Lines(string(text)) {
		if strings.Contains(line, "=") && !strings.HasPrefix(line, "#") {
			all = append(all, strings.TrimSpace(line))
		}
	}
	return all
}

// systemd runs the commands of the units on three machines. The image stands in for the read-only file system of ProtectSystem. The other
// directives of the sandbox are only verified.
func systemd(s *site) {
	im := loadImage(bourseImage)
	bind(im.Root+"/usr/local/bin", "/usr/local/bin", true)
	units, _ := filepath.Glob(repository + "/deploy/systemd/bourse*.[st]*")
	expect(len(units) == 3, "the units are %v", units)
	complaints := run("sh", slices.Concat([]string{"-c", `systemd-analyze verify "$@" 2>&1`, "sh"}, units)...)
	expect(!strings.Contains(complaints, "bourse"), "systemd-analyze says: %s", complaints)

	etc := s.dirWith(map[string][]byte{"secret": []byte(rand.Text() + rand.Text() + "\n"), "login": []byte("admin:first\n")})
	create := func(unit []string, host string, n *network) *container {
		state := s.newDir("state")
		must(os.Chown(state, 999, 999))
		c := &container{site: s, name: host, hostname: host, network: n, image: image{Root: im.Root}, user: parseUser("999:999")}
		c.env = append(strings.Fields(strings.ReplaceAll(lookUp(unit, "Environment"), "%l", host)),
			readSettings(filepath.Base(lookUp(unit, "EnvironmentFile")))...)
		c.mounts = []mount{{etc, "/etc/bourse", true}, {state, "/var/lib/" + lookUp(unit, "StateDirectory"), false}}
		return c.create()
	}
	unit := readSettings("bourse.service")
	var services []*service
	for i := range 3 {
		command := strings.Fields(lookUp(unit, "ExecStart"))
		c := create(unit, fmt.Sprint("node", i+1), s.newNetwork())
		services = append(services, &service{container: c, command: command, healthCheck: []string{command[0], "probe"}})
	}
	l := exercise(s, services, func(one *service) {
		one.mustExec(strings.Fields(strings.TrimPrefix(lookUp(unit, "ExecStop"), "-"))...)
		one.down()
	})

	first := services[0]
	must(os.WriteFile(filepath.Join(etc, "login"), []byte("admin:second\n"), 0o644))
	run("env", fmt.Sprint("MAINPID=", first.main.cmd.Process.Pid), "sh", "-c", lookUp(unit, "ExecReload"))
	await("the new login", tick, func() string {
		output, status := first.exec(first.command[0], "stats", "-at", "http://admin:second@localhost:8080/admin")
		return unless(status == 0, "%s", output)
	})
	s.say("after a reload: %s", l.check(first.cli))
	backup := readSettings("bourse-backup.service")
	files := create(backup, first.hostname, first.network).mustExec(strings.Fields(lookUp(backup, "ExecStart"))...)
	s.say("the backup is %s", strings.TrimSpace(files))
}
