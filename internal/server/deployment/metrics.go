package deployment

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"

	"github.com/boursemq/bourse/internal/server/httplimit"
)

// Metrics returns the handler of the metrics of all virtual hosts. In a single process each series has the label "vhost".
func (d *Deployment) Metrics() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := httplimit.Reserve(r.Context(), len(d.VHosts())); err != nil {
			http.Error(w, "bourse: "+err.Error(), http.StatusServiceUnavailable)
			return
		}
		config := d.Config()
		get := r.Clone(r.Context())
		get.Method = http.MethodGet
		all := metricFamilies{samples: map[string]*bytes.Buffer{}}
		for _, v := range d.VHosts() {
			own := &bufferedResponse{header: http.Header{}, status: http.StatusOK}
			v.metrics.ServeHTTP(own, get)
			if own.status != http.StatusOK && d.VHost(v.Name) == v { // a reload may just have closed it
				http.Error(w, strings.TrimSpace(own.String()), own.status)
				return
			}
			label := `vhost="` + labelEscaper.Replace(strings.ToValidUTF8(v.Name, "\uFFFD")) + `"`
			if config.scope.Cluster {
				label = ""
			}
			if own.status == http.StatusOK {
				all.add(own.String(), label)
			}
		}
		w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		definitions := fmt.Sprintf("# HELP bourse_definitions_info The digest of the definitions file that is in use.\n"+
			"# TYPE bourse_definitions_info gauge\nbourse_definitions_info{digest=%q} 1\n", config.Digest)
		_, _ = w.Write(all.join(definitions)) // an error means that the client is gone
	})
}

var labelEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)

// metricFamilies merges the metrics of several brokers, since the text format needs all samples of a family together.
type metricFamilies struct {
	order   []string
	samples map[string]*bytes.Buffer // by the name of the family, with its comments
}

// add adds the text of one broker, and gives each sample a label, unless that is empty.
func (m *metricFamilies) add(text, label string) {
	var family *bytes.Buffer
	var first bool
	for line := range strings.Lines(text) {
		if help, begins := strings.CutPrefix(line, "# HELP "); begins {
			name, _, _ := strings.Cut(help, " ")
			first = m.samples[name] == nil
			if first {
				m.samples[name] = new(bytes.Buffer)
				m.order = append(m.order, name)
			}
			family = m.samples[name]
		}
		end := strings.IndexAny(line, "{ ")
		switch {
		case line[0] == '#' && !first:
		case line[0] == '#', label == "", strings.HasPrefix(line, "bourse_amqp_"): // those cover the whole server
			family.WriteString(line)
		case line[end] == '{':
			family.WriteString(line[:end+1] + label + "," + line[end+1:])
		default:
			family.WriteString(line[:end] + "{" + label + "}" + line[end:])
		}
	}
}

// join returns all families, followed by last. A client that stalls then keeps only this copy in memory.
func (m *metricFamilies) join(last string) []byte {
	var parts [][]byte
	for _, name := range m.order {
		parts = append(parts, m.samples[name].Bytes())
	}
	return bytes.Join(append(parts, []byte(last)), nil)
}

// bufferedResponse is an http.ResponseWriter that keeps what it gets.
type bufferedResponse struct {
	bytes.Buffer
	header http.Header
	status int
}

func (b *bufferedResponse) Header() http.Header    { return b.header }
func (b *bufferedResponse) WriteHeader(status int) { b.status = status }
