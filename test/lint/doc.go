// Package lint implements, as a test, the lint rules that golangci-lint does not have:
//
//   - maporder: the deterministic core does not depend on the iteration order of a map.
//   - concurrency: the core starts goroutines and uses locks only in files listed in allow.go.
//   - invariants: the package comment of a core package numbers its invariants.
//   - conditions: in the product, no if or switch statement hides a change before its condition.
//   - layers: a subsystem imports only the subsystems below it.
//   - sleep: tests call time.Sleep only in virtual time.
//   - links: the files, headings and Go files that a Markdown document refers to exist, and so do
//     the pages that messages, comments and packaging files refer to.
//   - packagetable: the table in ARCHITECTURE.md has exactly the packages of cluster.
//
// Each exception in allow.go needs a reason, and is reported once it is unused. The program
// scripts/check runs the linters of JavaScript, Python and shell, and this package tests it.
package lint
