package cli

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func run(args []string, out, errs io.Writer) int {
	return runOn(console{ctx, os.Stdin, out, errs}, args)
}

func runOn(con console, args []string) int { return Bourse().run(con, args) }

func newCall(con console, name string, args []string) *call {
	command, _ := Bourse().lookup(name, args)
	return Bourse().newCall(con, command, args)
}

func parseServe(c *call) (serveConfig, error) {
	if err := c.parse(); err != nil {
		return serveConfig{}, err
	}
	return c.serveConfig()
}

// sources returns the code of this package, without its tests.
func sources(t *testing.T) (all string) {
	names, err := filepath.Glob("*.go")
	require.NoError(t, err)
	for _, name := range names {
		if !strings.HasSuffix(name, "_test.go") {
			text, err := os.ReadFile(name)
			require.NoError(t, err)
			all += string(text)
		}
	}
	return all
}

func TestEveryCommandIsClassified(t *testing.T) {
	var declared, listed []string
	for _, match := range regexp.MustCompile(`= Command\{\s*Name:\s+"(.*?)"`).FindAllStringSubmatch(sources(t), -1) {
		declared = append(declared, match[1])
	}
	for _, c := range Bourse().Commands {
		require.NotContains(t, listed, c.Name)
		listed = append(listed, c.Name)
		require.NotEmpty(t, c.Does, c.Name)
		hasRun, hasDirect := c.run != nil, c.direct != nil
		fits := map[target]bool{
			targetNone: hasRun != hasDirect, targetImplied: hasRun && !hasDirect, targetAPI: hasRun,
			targetConnection: hasRun && hasDirect, targetFiles: hasDirect && !hasRun,
		}
		require.True(t, fits[c.target], "%s needs a target, and the handlers for it", c.Name)
	}
	require.ElementsMatch(t, declared, listed, "every Command belongs in the table of Bourse")
}

// Handlers read options by name, which the compiler cannot check.
func TestOptionsAreDeclaredAsTheyAreRead(t *testing.T) {
	read, declared := map[string]bool{}, map[string]bool{}
	for _, match := range regexp.MustCompile(`option\[(\S+)\]\(c, "(.*?)"\)`).FindAllStringSubmatch(sources(t), -1) {
		read[match[2]+" "+match[1]] = true
	}
	for _, match := range regexp.MustCompile(`credentialSource\{"(.*?)"`).FindAllStringSubmatch(sources(t), -1) {
		read[match[1]+" string"] = true
	}
	for _, action := range jobActions {
		read[action.option+" bool"] = true
	}
	for _, c := range Bourse().Commands {
		_, help, _ := bourseOn(c.Name, "-h")
		shared, _ := c.target.help()
		var names []string
		for _, f := range slices.Concat(c.Flags, shared) {
			require.NotContains(t, names, f.Name, c.Name)
			names = append(names, f.Name)
			require.NotEmpty(t, f.Usage, "%s -%s", c.Name, f.Name)
			_, isBool := f.Default.(bool)
			require.Equal(t, isBool, f.Arg == "", "Arg of %s -%s", c.Name, f.Name)
			require.Contains(t, help, "\n  -"+f.Name+" "+f.Arg)
			if _, ok := f.Default.(repeated); !ok {
				declared[fmt.Sprintf("%s %T", f.Name, f.Default)] = true
			}
		}
	}
	require.Equal(t, declared, read)
}

// Each line of the file has a command of the last release, and its options with their defaults.
func TestReleasedOptionsRemain(t *testing.T) {
	text, err := os.ReadFile("testdata/released-options.txt")
	require.NoError(t, err)
	require.NotEmpty(t, text)
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		c := newCall(console{}, fields[0], nil)
		require.Equal(t, fields[0], c.name)
		for _, field := range fields[1:] {
			name, value, _ := strings.Cut(field, "=")
			require.NotNil(t, c.flags.Lookup(name), "%s -%s", c.name, name)
			require.Equal(t, value, c.flags.Lookup(name).DefValue, "%s -%s", c.name, name)
		}
	}
}
