// Package guard calls user code so that a panic in it becomes an error.
package guard
