//go:build ci || long

package architecture_test

// Goal: nothing large is compiled twice, by a program that imports bourse or by go test.

import (
	"os"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

// If a package has tests inside it, go test compiles it once more, together with them. If its external tests also import a package that
// depends on it, all that lies between is compiled again too. Only the small helpers of tests may pay for that.
func TestNoTestCompilesAnotherPackageAgain(t *testing.T) {
	for _, pkg := range goList(t, "-deps", "-test", "./...") {
		imported, _, _ := strings.Cut(pkg.ImportPath, " ")
		isOwn := pkg.ForTest == "" || strings.TrimSuffix(imported, "_test") == pkg.ForTest
		if !isOwn && !forTestsOnly(imported) {
			t.Errorf("the tests of %s compile %s again: move those that import it to another package", pkg.ForTest, imported)
		}
	}
}

// The compiler instantiates a generic type again in every package that can reach it, see package internal/btree. This test reads the
// symbols in the compiled packages, which come from the build cache.
func TestTreesAreCompiledOnce(t *testing.T) {
	info, _ := debug.ReadBuildInfo()
	if info != nil && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		t.Skip("the race detector changes nothing here, and the packages would have to be compiled again without it")
	}
	ownTrees := 0
	for _, pkg := range goList(t, "-export", "-deps", ".") {
		if pkg.Module == nil || pkg.Module.Path != modulePath {
			continue
		}
		compiled, err := os.ReadFile(pkg.Export)
		if err != nil {
			t.Fatal(err)
		}
		if compiledSearch.Match(compiled) {
			t.Errorf("%s does not inline the binary search of google/btree, which slows down every tree", pkg.ImportPath)
		}
		var foreign []string
		for _, element := range treeElements(compiled) {
			if strings.HasPrefix(element, pkg.ImportPath+".") {
				ownTrees++
			} else {
				foreign = append(foreign, element)
			}
		}
		if len(foreign) > 0 {
			t.Errorf("%s compiles %d trees of other packages again, such as that of %s", pkg.ImportPath, len(foreign), foreign[0])
		}
	}
	if ownTrees == 0 {
		t.Error("no package has a tree: the test does not recognize the compiler's symbols")
	}
}

// compiledMethod matches a symbol that accompanies the code of a method of a tree, ours or that of google/btree, such as
// github.com/google/btree.(*BTreeG[ELEMENT]).Get.arginfo1. A package that only calls the method does not have this symbol.
var compiledMethod = regexp.MustCompile(`/btree\.\(\*(?:Tree|BTreeG)\[\*?(` +
	regexp.QuoteMeta(modulePath) + `[\w/.]+)[\w/.*\[\]]*\)\.\w+\.arginfo`)

// compiledSearch matches the same symbol of the closure that google/btree passes to sort.Search. The closure has no code if it is inlined.
var compiledSearch = regexp.MustCompile(`/btree\.items\[[^\]]*\]\.find\.func1\.arginfo`)

// treeElements returns the types of this module for whose trees a compiled package has code.
func treeElements(compiled []byte) (elements []string) {
	for _, match := range compiledMethod.FindAllSubmatch(compiled, -1) {
		elements = append(elements, string(match[1]))
	}
	slices.Sort(elements)
	return slices.Compact(elements)
}
