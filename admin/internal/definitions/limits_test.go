package definitions_test

// Goal: no shape of a definitions file makes the import take much more memory than the file has. Method: a bound on all bytes that
// are allocated during the call, garbage included, which does not depend on when the collector runs.

import (
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/definitions"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func readMeasured(file string) (d definitions.Result, allocated uint64, err error) {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	d, err = readHost(strings.NewReader(file), "")
	runtime.ReadMemStats(&after)
	return d, after.TotalAlloc - before.TotalAlloc, err
}

// numbered joins n copies of text with commas, and replaces each # with the number of its copy.
func numbered(text string, n int) string {
	all := make([]string, n)
	for i := range all {
		all[i] = strings.ReplaceAll(text, "#", strconv.Itoa(i))
	}
	return strings.Join(all, ",")
}

func TestDefinitionsOversizeIsRefusedWhileDecoding(t *testing.T) {
	testenv.NotQuick(t)
	refused := func(t *testing.T, place, value, reason string) {
		file := strings.Replace(place, "@", value, 1)
		_, allocated, err := readMeasured(file)
		require.Less(t, allocated, uint64(5*len(file)+1<<20), "reading alone takes 2 to 4 times the %d bytes", len(file))
		require.ErrorIs(t, err, bourse.ErrInvalid)
		require.ErrorContains(t, err, reason)
	}
	const argument = `{"queues":[{"name":"q","arguments":{"x":@}}]}`
	t.Run("one long list", func(t *testing.T) {
		list := "[" + strings.Repeat("0,", testenv.Size(2, 63)<<19) + "0]"
		refused(t, argument, list, `"queues[0].arguments.x" has more than 500000 entries`)
	})
	t.Run("many short lists", func(t *testing.T) {
		refused(t, argument, "["+numbered("["+strings.Repeat("0,", 999)+"0]", 5000)+"]", "limit of 5000000 values")
	})
	shapes := map[string]string{
		"500000 entries": "[" + strings.Repeat("0,", definitions.MaxEntries) + "0]",
		"1000 keys":      "{" + numbered(`"#":0`, 20_000) + "}",
		"64 levels":      strings.Repeat("[", 5000) + strings.Repeat("]", 5000),
		"1048576 bytes":  `"` + strings.Repeat("x", 1<<20) + `"`,
	}
	for _, place := range []string{
		`@`, `{"queues":@}`, `{"queues":[@]}`, `{"queues":[],"unknown":@}`, `{"queues":[],"metadata":@}`, argument,
		`{"exchanges":[{"name":"e","type":"topic","arguments":@}]}`, `{"bindings":[{"arguments":@}]}`, `{"users":[{"tags":@}]}`,
		`{"policies":[{"definition":@}]}`, `{"parameters":[{"value":@}]}`, `{"vhosts":[{"name":"v","limits":@}]}`,
		`{"definitions":{"queues":[]},"omissions":@}`,
	} {
		for reason, value := range shapes {
			t.Run(reason+" in "+place, func(t *testing.T) { refused(t, place, value, reason) })
		}
	}
}

func TestDefinitionsUnusedValuesAreNotDecoded(t *testing.T) {
	file := `{"queues":[{"name":"q","arguments":{"x":[` + strings.Repeat(`{"a":[]},`, 100_000) + `0]}}]}`
	d, allocated, err := readMeasured(file)
	require.NoError(t, err)
	require.Less(t, allocated, uint64(5*len(file)+1<<20))
	require.Equal(t, []string{"queue q x"}, notesOf(t, d))
}

func TestDefinitionsSmallFilesCannotGrow(t *testing.T) {
	testenv.NotQuick(t)
	t.Run("patterns", func(t *testing.T) {
		policy := `{"name":"#","pattern":"` + strings.Repeat("x{1000}", 500) + `"}`
		_, allocated, err := readMeasured(`{"policies":[` + numbered(policy, 3) + `]}`)
		require.Less(t, allocated, uint64(8<<20), "each pattern compiles to 500,000 instructions")
		require.ErrorContains(t, err, "makes the policies too large")
	})
	t.Run("anchored patterns", func(t *testing.T) {
		pattern := "^" + strings.ReplaceAll(numbered(`\\x{1#}?`, 300), ",", "") + "(q|r)$"
		d, allocated, err := readMeasured(`{"queues":[{"name":"q"},{"name":"aq"}],"policies":[{"name":"p","pattern":"` + pattern + `",` +
			`"definition":{"message-ttl":1}}]}`)
		require.NoError(t, err)
		require.Less(t, allocated, uint64(4<<20))
		require.Equal(t, []bourse.Declaration{bourse.Queue{Name: "q", TTL: time.Millisecond}, bourse.Queue{Name: "aq"}}, d.Declarations)
	})
	t.Run("ordinary patterns", func(t *testing.T) {
		const policy = `{"name":"#","pattern":"^tenant-#\\.(orders|mail)\\..*$","definition":{"max-length":1,"message-ttl":1}}`
		_, _, err := readMeasured(`{"policies":[` + numbered(policy, definitions.MaxPolicies) + `]}`)
		require.NoError(t, err)
	})
	t.Run("pairs", func(t *testing.T) {
		_, _, err := readMeasured(`{"queues":[{"name":"q","arguments":[` + numbered(`["#",0]`, 1001) + `]}]}`)
		require.ErrorContains(t, err, "want at most 1000 keys")
	})
	t.Run("notes", func(t *testing.T) { // each note about an argument repeats the name of its binding
		binding := `{"source":"amq.topic","destination":"q","destination_type":"queue","routing_key":"#` + strings.Repeat(" k", 120) +
			`","arguments":{` + numbered(`"#":0`, 1000) + `}}`
		const skipped = `{"source":"amq.topic","destination":"amq.gen-1","destination_type":"queue"}`
		d, _, err := readMeasured(`{"queues":[{"name":"q"}],"bindings":[` + numbered(binding, 60) + "," + skipped + `]}`)
		require.NoError(t, err)
		size := 0
		for _, o := range d.Omissions {
			size += len(o.Name) + len(o.Setting) + len(o.Reason)
		}
		require.Less(t, size, 17<<20)
		listed := len(d.Omissions) - 3
		require.Equal(t, []string{"binding settings", "binding", "queues settings"}, omitted(t, d.Omissions[listed:]))
		require.Contains(t, d.Omissions[listed].Reason, fmt.Sprint(60*1000-listed, " more notes"))
	})
}
