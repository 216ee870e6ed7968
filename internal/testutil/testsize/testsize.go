// Package testsize lets one test have two sizes: a quick one for `go test ./...`, and the full one
// that CI runs with the build tag integration.
package testsize

// Pick returns full if the tests were built with the tag integration, and quick otherwise. The
// values are usually numbers of seeds, and the quick size must still check something.
func Pick[T any](quick, full T) T {
	if integration {
		return full
	}
	return quick
}
