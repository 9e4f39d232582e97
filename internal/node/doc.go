// Package node is the backend in this process: it routes, encodes and proposes, and answers queries.
package node
