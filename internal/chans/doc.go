// Package chans has the small channel operations that several packages need.
package chans
