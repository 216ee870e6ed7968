//go:build soak

package cleaner

import "testing"

func TestAMillionKeysFitATinyMap(t *testing.T) { cleanDistinctKeys(t, 1_000_000, 1000, 512<<10) }

func TestBatchesLargerThanTheMap(t *testing.T) { cleanDistinctKeys(t, 100_000, 10_000, 32<<10) }
