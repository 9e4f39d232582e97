// Package engine has the types in which a broker describes its cluster: members, problems, moves, revival plans, stops and features. It
// also defines the errors that package bourse exports. Most programs need only package bourse.
package engine
