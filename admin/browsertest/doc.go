// Package browsertest tests the web UI of package admin in Chromium. It is a module of its own, so that no user of bourse depends on the
// browser driver.
//
//	.ci/check admin/browser                     all tests of the views
//	.ci/check admin/browser SCREENSHOTS=folder  the same, and pictures of each view in both themes and at a phone's width
//	.ci/check admin/routers                     the web UI behind net/http, chi, Echo and Gin
package browsertest
