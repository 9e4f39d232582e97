//go:build linux && long

package deploy

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// apiServer is where the stand-in's API listens. A token is the name of a service account, or helmToken.
type apiServer struct {
	address     netip.AddrPort
	certificate []byte // PEM
	kubeconfig  string // the file for Helm
}

const helmToken = "system:helm"

type tree = map[string]any

// selfSigned returns a certificate and its key as PEM.
func selfSigned(ip netip.Addr) (certificate, key []byte) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(err)
	template := &x509.Certificate{IPAddresses: []net.IP{ip.AsSlice()}, NotAfter: time.Now().Add(24 * time.Hour)}
	certificate, err = x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	must(err)
	key, err = x509.MarshalPKCS8PrivateKey(private)
	must(err)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
}

func (k *kubernetes) startAPI() {
	k.api.address = netip.AddrPortFrom(k.newAddress(), 443)
	certificate, key := selfSigned(k.api.address.Addr())
	pair, err := tls.X509KeyPair(certificate, key)
	must(err)
	listener, err := tls.Listen("tcp", k.api.address.String(), &tls.Config{Certificates: []tls.Certificate{pair}})
	must(err)
	go http.Serve(listener, http.HandlerFunc(k.serveAPI)) // ends with the process
	k.api.certificate = certificate
	k.api.kubeconfig = filepath.Join(k.dir, "kubeconfig")
	server := tree{"server": "https://" + k.api.address.String(), "certificate-authority-data": certificate}
	must(os.WriteFile(k.api.kubeconfig, encode(tree{
		"apiVersion": "v1", "kind": "Config", "current-context": "test",
		"clusters": []tree{{"name": "test", "cluster": server}},
		"users":    []tree{{"name": "test", "user": tree{"token": helmToken}}},
		"contexts": []tree{{"name": "test", "context": tree{"cluster": "test", "user": "test"}}},
	}), 0o600))
}

func (k *kubernetes) serveAPI(w http.ResponseWriter, r *http.Request) {
	k.mu.Lock()
	defer k.mu.Unlock()
	account := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	status, body := k.answerLocked(account, r.Method, r.URL.Path)
	if status != http.StatusOK {
		reason := strings.ReplaceAll(http.StatusText(status), " ", "")
		body = tree{"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": status, "reason": reason, "message": reason}
	}
	if account != helmToken {
		k.logf("API: %s %s as %s: %d", r.Method, r.URL.Path, account, status)
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	w.Write(encode(body))
}

func (k *kubernetes) answerLocked(account, method, path string) (status int, _ tree) {
	if document := discovery()[path]; document != nil {
		return http.StatusOK, document
	}
	parts := strings.Split(path, "/")
	if method != http.MethodGet || len(parts) < 5 {
		return http.StatusNotFound, nil
	}
	resource, name := parts[len(parts)-2], parts[len(parts)-1]
	group, namespaced := "", strings.Contains(path, "/namespaces/"+namespace+"/")
	if parts[1] == "apis" {
		group = parts[2]
	}
	switch {
	case account == helmToken:
	case k.apiIsDown:
		return http.StatusServiceUnavailable, nil
	case k.objects["ServiceAccount/"+account] == nil:
		return http.StatusUnauthorized, nil
	case !k.mayGetLocked(account, group, resource, name, namespaced):
		return http.StatusForbidden, nil
	}
	secret, set := k.objects["Secret/"+name], k.objects["StatefulSet/"+name]
	switch {
	case path == "/api/v1/namespaces/"+namespace+"/secrets/"+name && secret != nil:
		return http.StatusOK, tree{"apiVersion": "v1", "kind": "Secret", "metadata": tree{"name": name}, "data": secret.Data}
	case path == "/apis/apps/v1/namespaces/"+namespace+"/statefulsets/"+name && set != nil:
		return http.StatusOK, tree{
			"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": tree{"name": name, "annotations": set.Metadata.Annotations},
			"spec": tree{"replicas": k.set.Replicas, "ordinals": tree{"start": k.set.Ordinals.Start}, "updateStrategy": tree{
				"type":          cmp.Or(k.set.UpdateStrategy.Type, "RollingUpdate"),
				"rollingUpdate": tree{"partition": k.set.UpdateStrategy.RollingUpdate.Partition},
			}},
			"status": tree{"updateRevision": k.set.Template.revision()},
		}
	case path == "/api/v1/namespaces/"+namespace+"/pods/"+name && k.pods[name] != nil:
		return http.StatusOK, k.pods[name].documentLocked()
	}
	for _, m := range k.machines {
		if path == "/api/v1/nodes/"+m.labels[hostLabel] {
			return http.StatusOK, tree{"apiVersion": "v1", "kind": "Node", "metadata": tree{"labels": m.labels}}
		}
	}
	return http.StatusNotFound, nil
}

// documentLocked returns what the API says about a pod. A pod that is being deleted stays ready, and one without a machine has no such
// condition.
func (p *pod) documentLocked() tree {
	metadata := tree{"name": p.name, "labels": tree{"controller-revision-hash": p.revision}}
	if isClosed(p.deleted) {
		metadata["deletionTimestamp"] = time.Now().UTC().Format(time.RFC3339)
	}
	status := map[bool]string{true: "True", false: "False"}
	conditions := []tree{{"type": "PodScheduled", "status": status[p.machine != nil]}}
	if p.machine != nil {
		conditions = append(conditions, tree{"type": "Ready", "status": status[p.ready]})
	}
	return tree{"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "status": tree{"conditions": conditions}}
}

// mayGetLocked applies the roles of the release.
func (k *kubernetes) mayGetLocked(account, group, resource, name string, namespaced bool) bool {
	bindings := k.ofKindLocked("ClusterRoleBinding")
	if namespaced {
		bindings = append(bindings, k.ofKindLocked("RoleBinding")...)
	}
	subject := struct{ Kind, Name, Namespace string }{"ServiceAccount", account, namespace}
	for _, binding := range bindings {
		role := k.objects[binding.RoleRef.Kind+"/"+binding.RoleRef.Name]
		if role == nil || !slices.Contains(binding.Subjects, subject) {
			continue
		}
		for _, r := range role.Rules {
			named := r.ResourceNames == nil || slices.Contains(r.ResourceNames, name)
			if named && slices.Contains(r.APIGroups, group) && slices.Contains(r.Resources, resource) && slices.Contains(r.Verbs, "get") {
				return true
			}
		}
	}
	return false
}

// discovery returns the documents from which Helm learns the kinds, by their paths.
func discovery() map[string]tree {
	resources := map[string][]tree{"v1": {{"name": "pods", "kind": "Pod", "namespaced": true, "verbs": []string{"get"}}}}
	for kind, version := range kinds {
		resources[version] = append(resources[version], tree{
			"name": strings.ToLower(kind) + "s", "kind": kind, "namespaced": !strings.HasPrefix(kind, "Cluster"), "verbs": []string{"get"},
		})
	}
	all := map[string]tree{
		"/version": {"major": "1", "minor": "35", "gitVersion": "v1.35.0"},
		"/api":     {"kind": "APIVersions", "versions": []string{"v1"}},
	}
	var groups []tree
	for groupVersion, list := range resources {
		prefix := "api"
		if group, version, ok := strings.Cut(groupVersion, "/"); ok {
			prefix = "apis"
			only := tree{"groupVersion": groupVersion, "version": version}
			groups = append(groups, tree{"name": group, "versions": []tree{only}, "preferredVersion": only})
		}
		all[fmt.Sprintf("/%s/%s", prefix, groupVersion)] = tree{"kind": "APIResourceList", "groupVersion": groupVersion, "resources": list}
	}
	all["/apis"] = tree{"kind": "APIGroupList", "apiVersion": "v1", "groups": groups}
	return all
}
