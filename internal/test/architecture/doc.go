// Package architecture holds the tests of the repository's structure: which package may import which, that the state machine is
// deterministic, and where the clock and the file system may be used. It has no code of its own.
//
// To add a package to the repository, add it to the table layout in layout_test.go.
package architecture
