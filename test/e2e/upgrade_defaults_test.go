//go:build soak

package e2e

import (
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// Each case of TestDefaultsAreSafe and TestDefaultsWithLoginsAreSafe must show its fault on
// FifthRelease.
func TestDefaultsOfFifthReleaseAreUnsafe(t *testing.T) {
	t.Parallel()
	released := buildRelease(t, brokerproc.FifthRelease)
	for _, c := range slices.Concat(defaultsCases, loginDefaultsCases) {
		c.check(t, released, c.unsafe)
	}
}
