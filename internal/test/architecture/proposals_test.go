//go:build ci || long

package architecture_test

// A log finds the optional methods of a proposal by type assertions. One that is forgotten or misspelt therefore compiles, and may show
// only on a full disk. So each kind of proposal says here which it needs. The comment of logapi.Proposal explains them.

import (
	"fmt"
	"go/ast"
	"go/types"
	"maps"
	"slices"
	"strings"
	"testing"
)

// optionalMethods has the signature of each optional method, without the names of parameters.
var optionalMethods = map[string]string{
	"Patience": "() context.Context", "Frees": "() bool", "Moves": "() bool", "Early": "() bool", "Wakes": "() bool", "Seal": "([]byte) ",
	"CanWait": "() bool", "Confirmed": "() bool", "Park": "() ", "AppendHead": "([]byte) []byte, []byte", "Refused": "([]byte) ",
	"Yields": "() bool",
}

// needs is the optional methods of a kind of proposal, and why it needs these and no others.
type needs struct{ methods, why string }

var proposals = map[string]needs{
	"embedded.publication":   {"Patience Early Moves Wakes Confirmed Yields Park AppendHead Refused", "it adds data, and most callers wait"},
	"embedded.autoBatch":     {"Patience Early Wakes", "publishes in a single process"},
	"embedded.branch":        {"Patience Early Moves Confirmed Yields Park AppendHead", "a publish to several logs; the last answer wakes"},
	"replica.Waiter":         {"Patience Early", "a publish that has waited for room, which is too rare to be tuned"},
	"proxy.receivedStream":   {"", "it goes only to a log in memory"},
	"proxy.answeredProposal": {"", "it only stands in for a proposal that has ended"},
	"embedded.scheduleRun":   {"", "it adds data, no caller waits for it, and users may rely on the state of its schedule"},
	"embedded.move":          {"Early Moves", "it copies a dead letter, and no caller waits for it"},
	"embedded.removal":       {"", "it is not durable, so a full disk takes it, and no caller waits for it"},
	"embedded.discard":       {"Frees", "it drops a dead letter, and no caller waits for it"},

	"replicaset.queueUpdate": {"Frees", "the change is decided already, and no caller waits for it"},
	"commandlog.proposal":    {"Early Frees Moves", "any other command; its Durability gives the answers"},
	"commandlog.PendingCall": {"Patience Early Frees Moves", "the same, with a caller that waits"},

	"consumer.settleProposal":     {"Early Frees CanWait", "consumers drain a full disk, and the caller does not wait"},
	"consumer.requeueProposal":    {"Early Frees CanWait", "a settlement"},
	"consumer.ackUpToProposal":    {"Early Frees CanWait", "a settlement"},
	"consumer.syncSettleProposal": {"Patience Early Frees CanWait", "a settlement whose caller waits, so CanWait is false"},
	"consumer.ackRecord":          {"Early Frees Seal", "it collects acks in a single process"},
	"consumer.prefetchProposal":   {"Patience Early Frees Seal", "consumers drain a full disk, and the latest value counts"},
	"consumer.getProposal":        {"Patience Early", "its caller waits; it is not durable, so a full disk takes it"},
	"consumer.extendProposal":     {"Early", "its caller does not wait; it is not durable, so a full disk takes it"},

	"group.answered": {"", "it only stands in for a proposal that has ended"},
}

// declared is what the source says about a type.
type declared struct {
	methods  map[string]string // the signatures
	embedded []string
}

// declarations has the types outside tests by package and name, such as consumer.ackRecord.
type declarations map[string]*declared

func (all declarations) of(name string) *declared {
	if all[name] == nil {
		all[name] = &declared{methods: map[string]string{}}
	}
	return all[name]
}

func (all declarations) add(s *source) {
	qualified := func(e ast.Expr) string {
		name := strings.TrimPrefix(types.ExprString(e), "*")
		if strings.Contains(name, ".") {
			return name
		}
		return s.file.Name.Name + "." + name
	}
	ast.Inspect(s.file, func(n ast.Node) bool {
		if f, ok := n.(*ast.FuncDecl); ok && f.Recv != nil {
			all.of(qualified(f.Recv.List[0].Type)).methods[f.Name.Name] = "(" + typesOf(f.Type.Params) + ") " + typesOf(f.Type.Results)
		}
		if spec, ok := n.(*ast.TypeSpec); ok {
			if fields, ok := spec.Type.(*ast.StructType); ok {
				d := all.of(qualified(spec.Name))
				for _, field := range fields.Fields.List {
					if field.Names == nil {
						d.embedded = append(d.embedded, qualified(field.Type))
					}
				}
			}
		}
		return true
	})
}

func typesOf(fields *ast.FieldList) string {
	if fields == nil {
		return ""
	}
	var list []string
	for _, field := range fields.List {
		list = append(list, slices.Repeat([]string{types.ExprString(field.Type)}, max(1, len(field.Names)))...)
	}
	return strings.Join(list, ", ")
}

// methodsOf returns the methods of a type, with those that it embeds. outer has the types that embed it.
func (all declarations) methodsOf(name string, outer ...string) map[string]string {
	if name == "logapi.Proposal" { // a wrapper hides the optional methods of what it wraps
		return map[string]string{"AppendTo": "", "Durable": "", "Done": ""}
	}
	methods := map[string]string{}
	if d := all[name]; d != nil && !slices.Contains(outer, name) {
		for _, inner := range d.embedded {
			maps.Copy(methods, all.methodsOf(inner, append(outer, name)...))
		}
		maps.Copy(methods, d.methods)
	}
	return methods
}

// checkProposals compares the types that implement logapi.Proposal with a table like proposals.
func checkProposals(files []*source, table map[string]needs) (found []string) {
	all := declarations{}
	for _, s := range files {
		if s.file != nil && !s.isTestCode() {
			all.add(s)
		}
		for name := range optionalMethods {
			if s.path == "internal/logapi/log.go" && !strings.Contains(s.text, "//   - "+name+"(") {
				found = append(found, "the comment of logapi.Proposal does not explain "+name)
			}
		}
	}
	unseen := maps.Clone(table)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		methods := all.methodsOf(name)
		has := func(method string) bool { _, ok := methods[method]; return ok }
		if !has("AppendTo") || !has("Durable") || !has("Done") {
			continue
		}
		delete(unseen, name)
		row := table[name]
		if row.why == "" {
			found = append(found, name+" is a proposal: add it to the table proposals; logapi.Proposal explains the methods")
			continue
		}
		for _, method := range slices.Sorted(maps.Keys(optionalMethods)) {
			switch needed := slices.Contains(strings.Fields(row.methods), method); {
			case needed && methods[method] != optionalMethods[method]:
				found = append(found, fmt.Sprintf("%s needs the method %s%s", name, method, optionalMethods[method]))
			case !needed && has(method):
				found = append(found, fmt.Sprintf("%s has the method %s, which its row in the table proposals lacks", name, method))
			}
		}
	}
	for name := range unseen {
		found = append(found, name+" is in the table proposals, but is no proposal")
	}
	return found
}

func TestProposalsCatches(t *testing.T) {
	const base = "package p\ntype base struct{}\nfunc (base) AppendTo() {}\nfunc (base) Durable() {}\ntype job struct{ base }\n"
	const proposal = base + "func (*job) Done() {}\n"
	frees := map[string]needs{"p.job": {"Frees", "a reason"}}
	for _, c := range []struct {
		name, text string
		table      map[string]needs
		want       string
	}{
		{"sound", proposal + "func (base) Frees() bool", frees, ""},
		{"no proposal", base, nil, ""},
		{"new kind", proposal, nil, "add it to the table"},
		{"wrapper", "package p\ntype job struct{ logapi.Proposal }", nil, "add it to the table"},
		{"forgotten method", proposal, frees, "needs the method Frees"},
		{"wrong signature", proposal + "func (job) Frees() error", frees, "needs the method Frees"},
		{"further method", proposal + "func (job) Frees() bool\nfunc (base) Early() bool", frees, "has the method Early"},
		{"outdated row", base, frees, "is no proposal"},
	} {
		s, err := newSource("p/p.go", c.text)
		if err != nil {
			t.Fatal(err)
		}
		got := strings.Join(checkProposals([]*source{s}, c.table), "\n")
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: found %q, want %q", c.name, got, c.want)
		}
	}
}
