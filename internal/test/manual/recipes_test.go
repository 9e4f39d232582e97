//go:build ci

package manual

// Goal: each recipe of the guide has the effect that its page describes. Method: a recipe is a block of Go declarations. The README's quick
// start, all recipes and the tests in testdata/recipes become one package, whose tests run in virtual time.

import (
	"fmt"
	"go/ast"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const recipeTests = "internal/test/manual/testdata/recipes"

// clusterRecipes has a copy of the recipes that need a cluster, since the root module cannot import replicate. That module's tests run it.
const clusterRecipes = "replicate/replicatetest/guide_test.go"

func isGuide(page string) bool { return page == "README.md" || strings.HasPrefix(page, "docs/guide/") }

func TestRecipes(t *testing.T) {
	tests, err := filepath.Glob(filepath.Join(root, recipeTests, "*_test.go"))
	require.NoError(t, err)
	var asserted []string
	for _, name := range tests {
		asserted = append(asserted, assertedNames(parseFile(t, readFile(t, path.Join(recipeTests, filepath.Base(name)))))...)
	}

	files := jobProgram(t)
	for _, p := range readManual(t) {
		for _, b := range p.blocks {
			if !isGuide(p.path) || b.isSourceFile() {
				continue
			}
			require.False(t, b.language == "golang" && p.path != "README.md", "%s would only be compiled; name the block go", b)
			if b.language != "go" {
				continue
			}
			source := withImports(t, "main", fmt.Sprintf("//line /%s:1\n%s", b, b.text))
			if moduleOf(t, source) == "replicate" {
				require.Contains(t, readFile(t, clusterRecipes), b.text, "%s must also stand in %s", b, clusterRecipes)
				continue
			}
			for _, name := range unasserted(parseFile(t, source), asserted) {
				t.Errorf("%s: no test in %s uses %s and asserts something", b, recipeTests, name)
			}
			files[fmt.Sprintf("recipe%d_test.go", len(files))] = source
		}
	}
	run(t, root, "go", "test", "-count=1", "-overlay", writeOverlay(t, recipeTests, files), "./"+recipeTests)
	t.Logf("%d recipes have run", len(files)-1)
}

func TestRecipeWithoutAnAssertion(t *testing.T) {
	recipe := parseFile(t, `package main
		var unused = 1
		func checked() { helper() }
		func helper() {}
		func onlyCalled() {}
		func TestOwn(t *testing.T) { t.Fatal() }
		func TestEmpty(t *testing.T) {}`)
	tests := parseFile(t, `package main
		func TestChecked(t *testing.T) { require.Equal(t, 1, checked()) }
		func TestOnlyCalled(t *testing.T) { require.NoError(t, onlyCalled()) }`)
	require.Equal(t, []string{"TestEmpty", "onlyCalled", "unused"}, unasserted(recipe, assertedNames(tests)))
}

// assertedNames returns the names in those tests of file that assert an effect. The absence of an error is none.
func assertedNames(file *ast.File) (names []string) {
	isAssertion := func(name string) bool {
		return slices.Contains([]string{"Equal", "ElementsMatch", "ErrorIs", "Fatal", "Fatalf"}, name)
	}
	for name, uses := range declaredNames(file) {
		if strings.HasPrefix(name, "Test") && slices.ContainsFunc(uses, isAssertion) {
			names = append(names, uses...)
		}
	}
	return names
}

// unasserted returns the functions and variables of a recipe that neither an asserted name nor a test of its own leads to.
func unasserted(recipe *ast.File, asserted []string) (names []string) {
	left := declaredNames(recipe)
	reached := slices.Concat(asserted, assertedNames(recipe))
	for i := 0; i < len(reached); i++ {
		reached = append(reached, left[reached[i]]...)
		delete(left, reached[i])
	}
	for name := range left {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// declaredNames returns the top-level functions and variables of file, each with the names in its declaration.
func declaredNames(file *ast.File) map[string][]string {
	declared := map[string][]string{}
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			declared[n.Name.Name] = identifiers(n)
		case *ast.ValueSpec:
			for _, name := range n.Names {
				declared[name.Name] = identifiers(n)
			}
		default:
			return true
		}
		return false
	})
	return declared
}
