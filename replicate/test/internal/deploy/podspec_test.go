//go:build linux && long

package deploy

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// accountVolume is the key of the service account's credentials among the volumes of a pod.
const accountVolume = ""

// mountVolumes returns the directory of each volume of a pod.
func (k *kubernetes) mountVolumes(p *pod) map[string]string {
	k.mu.Lock()
	defer k.mu.Unlock()
	dirs := map[string]string{}
	for _, v := range p.spec.Volumes {
		switch {
		case v.EmptyDir != nil:
			dirs[v.Name] = k.newDir(v.Name)
			must(os.Chmod(dirs[v.Name], 0o777))
		case v.Secret != nil:
			secret := k.objects["Secret/"+v.Secret.SecretName]
			expect(secret != nil, "there is no Secret %s", v.Secret.SecretName)
			dirs[v.Name] = k.dirWith(secret.Data)
		case v.PersistentVolumeClaim != nil:
			dirs[v.Name] = k.claims[v.PersistentVolumeClaim.ClaimName].dir
			applyFSGroup(dirs[v.Name], p.spec)
		}
	}
	if automount := p.spec.AutomountServiceAccountToken; automount == nil || *automount {
		dirs[accountVolume] = k.dirWith(map[string][]byte{
			"token": []byte(p.spec.ServiceAccountName), "namespace": []byte(namespace), "ca.crt": k.api.certificate,
		})
	}
	return dirs
}

func (s *site) dirWith(files map[string][]byte) string {
	dir := s.newDir("files")
	for name, content := range files {
		must(os.WriteFile(filepath.Join(dir, name), content, 0o644))
	}
	return dir
}

// applyFSGroup lets the pod's group write to a volume. The owners of the files stay.
func applyFSGroup(dir string, spec podSpec) {
	var root syscall.Stat_t
	must(syscall.Stat(dir, &root))
	security := spec.SecurityContext
	if security.FSGroup == 0 || security.FSGroupChangePolicy == "OnRootMismatch" && root.Gid == security.FSGroup {
		return
	}
	run("chgrp", "-R", fmt.Sprint(security.FSGroup), dir)
	run("chmod", "-R", "ug+rwX", dir)
	run("find", dir, "-type", "d", "-exec", "chmod", "g+s", "{}", "+")
}

// createContainer also returns the command line.
func (k *kubernetes) createContainer(p *pod, spec containerSpec, volumes map[string]string) (*container, []string) {
	own, security := spec.SecurityContext, p.spec.SecurityContext
	confined := own.ReadOnlyRootFilesystem && isFalse(own.AllowPrivilegeEscalation) && slices.Contains(own.Capabilities.Drop, "ALL")
	expect(confined && security.RunAsNonRoot && isFalse(p.spec.EnableServiceLinks), "%s of %s is not confined", spec.Name, p.name)
	c := &container{
		site: k.site, name: p.name + "/" + spec.Name, hostname: p.name, network: p.network, image: loadImage(spec.Image),
		user: syscall.Credential{Uid: security.RunAsUser, Gid: security.RunAsGroup, Groups: []uint32{security.FSGroup}},
	}
	k.locked(func() { c.env = k.environmentLocked(p, spec) })
	for _, m := range spec.VolumeMounts {
		expect(volumes[m.Name] != "", "%s has no volume %s", p.name, m.Name)
		c.mounts = append(c.mounts, mount{volumes[m.Name], m.MountPath, m.ReadOnly})
	}
	if dir := volumes[accountVolume]; dir != "" {
		c.mounts = append(c.mounts, mount{dir, "/var/run/secrets/kubernetes.io/serviceaccount", true})
	}
	command := slices.Concat(spec.Command, spec.Args)
	for i := range command {
		command[i] = expand(command[i], c.env)
	}
	if command == nil {
		command = c.image.Command
	}
	return c.create(), command
}

func isFalse(b *bool) bool { return b != nil && !*b }

func (k *kubernetes) environmentLocked(p *pod, spec containerSpec) []string {
	env := []string{
		"KUBERNETES_SERVICE_HOST=" + k.api.address.Addr().String(), fmt.Sprint("KUBERNETES_SERVICE_PORT=", k.api.address.Port()),
	}
	fields := map[string]string{
		"metadata.name": p.name, "status.podIP": p.network.ip.String(), "spec.nodeName": p.machine.labels[hostLabel],
		"metadata.labels['" + zoneLabel + "']": p.labels[zoneLabel],
	}
	named := map[string]bool{}
	for _, v := range spec.Env {
		expect(!named[v.Name], "%s has the variable %s twice, which server-side apply refuses", p.name, v.Name)
		named[v.Name] = true
		value, found := expand(v.Value, env), true
		if ref := v.ValueFrom.FieldRef; ref != nil {
			value, found = fields[ref.FieldPath]
		}
		if ref := v.ValueFrom.SecretKeyRef; ref != nil {
			secret := k.objects["Secret/"+ref.Name]
			found = secret != nil && secret.Data[ref.Key] != nil
			if !found && ref.Optional {
				continue
			} else if found {
				value = string(secret.Data[ref.Key])
			}
		}
		expect(found, "the value of %s in %s is not found", v.Name, p.name)
		env = append(env, v.Name+"="+value)
	}
	return env
}

var reference = regexp.MustCompile(`\$\(\w+\)`)

// expand replaces $(NAME). Like Kubernetes, it leaves the reference to an undefined variable as it is.
func expand(text string, env []string) string {
	return reference.ReplaceAllStringFunc(text, func(match string) string {
		name := match[2 : len(match)-1]
		if !slices.ContainsFunc(env, func(setting string) bool { return strings.HasPrefix(setting, name+"=") }) {
			return match
		}
		return lookUp(env, name)
	})
}
