// Package admintest holds what the tests of package admin and of its internal packages share: a strict parser for Prometheus metrics, and
// sample declarations, exports and cluster statistics.
package admintest
