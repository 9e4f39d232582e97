// Package clientfaults holds the fault loop of package remote, and has no code of its own. It is in this module because one of its set-ups
// is a cluster. The tests need Linux, but not root. `make clients` runs them, and ../../README.md lists the faults and the checks.
package clientfaults
