package deployment

import (
	"errors"
	"net/http"
	"path"

	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/server/accept"
	"github.com/boursemq/bourse/internal/server/basicauth"
	"github.com/boursemq/bourse/internal/server/users"
)

// Health returns the handler of the probes, as admin.Health does. A probe fails if it fails for any virtual host.
func (d *Deployment) Health() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		probe, answering := path.Base(r.URL.Path), d.Main()
		applied := true
		for _, v := range d.VHosts() {
			h := v.Broker.Health()
			fails := probe == "live" && !h.Live || probe == "ready" && !h.Ready || probe == "safe-to-stop" && !h.SafeToStop
			if fails && d.VHost(v.Name) == v { // a reload may just have closed it
				answering = v
				applied = true // its own reason comes first
				break
			}
			applied = applied && v.admitted.Load()
		}
		if probe == "ready" && !applied {
			writeError(w, http.StatusServiceUnavailable, "unhealthy", "not ready: the definitions are not applied yet")
			return
		}
		admin.Health(answering.Broker).ServeHTTP(w, r)
	})
}

// writeError answers as package admin does. The message must need no escapes in JSON.
func writeError(w http.ResponseWriter, status int, typ, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write([]byte(`{"error":{"type":"` + typ + `","message":"` + message + `"}}` + "\n")) // an error means that the client is gone
}

// MountWebUI adds the web UI and the HTTP API to mux: those of the main virtual host at /admin/, and those of each virtual host at
// /admin/vhosts/NAME/, under the name of its directory. isOperator recognizes a login that is not in the file and may do everything.
func (d *Deployment) MountWebUI(mux *http.ServeMux, isOperator func(user, password string) bool) {
	site := webUI{deployment: d, isOperator: isOperator, guesses: accept.NewGuesses()}
	mux.Handle("/admin/", site)
	mux.Handle("/admin/vhosts/{vhost}/", site)
}

type webUI struct {
	deployment *Deployment
	isOperator func(user, password string) bool
	guesses    *accept.Guesses
}

var errNoManager = errors.New("a login is required, with the tag management, policymaker, monitoring or administrator")

// logIn returns who has sent r: the operator, or a user who may see the web UI.
func (ui webUI) logIn(r *http.Request) (user *users.User, operator bool, err error) {
	name, password, _ := r.BasicAuth()
	err = ui.guesses.Try(r.RemoteAddr, name, password, func() error {
		operator = ui.isOperator(name, password)
		user, _ = checkPassword(r.Context(), ui.deployment.Users(), name, password, peerOf(r)) // nil grants nothing
		if !operator && !user.MayManage() {
			return errNoManager
		}
		return nil
	})
	return user, operator, err
}

func (ui webUI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	d := ui.deployment
	user, operator, err := ui.logIn(r)
	if err != nil {
		basicauth.Challenge(w, err.Error())
		return
	}
	wanted, toOthers := r.PathValue("vhost"), "../"
	if wanted == "" {
		wanted = d.Main().dirName
		toOthers = "vhosts/"
	}
	var host *VHost
	var links []admin.VHostLink
	for _, v := range d.VHosts() {
		if _, connects := user.In(v.Name); !operator && !connects && !user.MayMonitor() {
			continue
		}
		link := admin.VHostLink{Name: v.Name}
		if v.dirName == wanted {
			host = v
		} else {
			link.URL = toOthers + v.dirName + "/"
		}
		links = append(links, link)
	}
	switch {
	case host != nil:
		var view admin.View
		if !operator {
			view = d.viewOf(user, host.Name)
		}
		view.VHosts = links
		host.webUI().ServeHTTP(w, admin.WithView(r, view))
	case r.URL.Path == "/admin/" && len(links) > 0:
		w.Header().Set("Location", "./"+links[0].URL) // relative, since a proxy may have removed a prefix
		w.WriteHeader(http.StatusTemporaryRedirect)
	default:
		writeError(w, http.StatusForbidden, "denied", "the user has no such virtual host; each is at /admin/vhosts/NAME/")
	}
}

// viewOf returns what a user may do in the web UI of a virtual host. Its actions do not map to RabbitMQ's permissions one by one, so only
// an administrator without restrictions may change anything.
func (d *Deployment) viewOf(u *users.User, vhost string) admin.View {
	view := admin.View{ReadOnly: !u.Administers(vhost)}
	if p, _ := u.In(vhost); !p.Read.All {
		view.Reads = d.predicate(u.Name, p.Read)
	}
	if !u.MayMonitor() {
		view.User = u.Name
	}
	return view
}
