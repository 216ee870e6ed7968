//go:build soak

package cleaner

import "testing"

// buffers is 1 MiB for reading, and the write buffer of 1 MiB that large prefix files use.
const buffers = 2 << 20

func TestAMillionKeysFitATinyMap(t *testing.T) {
	cleanDistinctKeys(t, 1_000_000, 1000, 512<<10, buffers)
}

func TestBatchesLargerThanTheMap(t *testing.T) {
	cleanDistinctKeys(t, 100_000, 10_000, 32<<10, buffers)
}
