// Package module tests the public packages, producer and oncemqtest, from outside this module.
//
// The tests build and run a separate module, which holds testdata/shop and the Go test of
// docs/clients.md, with only the module cache. They also compare the public API with
// testdata/api.txt.
package module
