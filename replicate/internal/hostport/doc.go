// Package hostport validates and compares the addresses of nodes, and finds the address at which others reach this machine. It has no
// state.
package hostport
