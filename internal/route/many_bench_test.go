package route

import (
	"fmt"
	"slices"
	"testing"

	"github.com/boursemq/bourse/internal/btree"
)

// Goal: exchanges with very many bindings stay fast. Method: each figure stands beside that of the plain way, in one run: every binding
// tried for a message, and the list of targets copied for a binding.

func BenchmarkManyBindings(b *testing.B) {
	for _, n := range []int{1000, MaxBindings} {
		for _, kind := range []ExchangeKind{HeadersMatch, ConsistentHash} {
			top := manyTargets(b, kind, n)
			ex, _ := top.exchange("e")
			run := func(name string, step func()) {
				b.Run(fmt.Sprintf("%v/%d/%s", kind, n, name), func(b *testing.B) {
					b.ReportAllocs()
					for b.Loop() {
						step()
					}
				})
			}
			headers := map[string]any{"region": "eu", "customer": n / 2, "other": "x"}
			dst := make([]QueueID, 0, 8)
			run("route", func() {
				if got, err := top.Route("e", "key", headers, dst); err != nil || len(got) != 1 {
					b.Fatal(got, err)
				}
			})
			run("bind", func() {
				e := top.Edit()
				if err := e.AddBinding(oneOfMany(kind, "free", n), n+1); err != nil {
					b.Fatal(err)
				}
			})
			if kind == ConsistentHash {
				all := slices.Concat(ex.hash.sortedList...)
				run("bind, copied", func() { all = slices.Insert(slices.Clone(all), n/2, all[0])[:n] })
				continue
			}
			var all []*binding
			btree.Ascend(ex.bindings, func(o *binding) bool { all = append(all, o); return true })
			run("route, all tried", func() {
				found := 0
				for _, o := range all {
					if !slices.ContainsFunc(o.criteria.list, func(c criterion) bool { return !c.match(headers, false) }) {
						found++
					}
				}
				if found != 1 {
					b.Fatal(found)
				}
			})
		}
	}
}
