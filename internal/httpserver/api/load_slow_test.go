//go:build integration || race

package api_test

import (
	"testing"
)

func TestThousandCallersGetNoError(t *testing.T) {
	load{partitions: 3, keys: true}.start(t)(2000)
}
