//go:build soak

package e2e

import (
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// Each case of TestDefaultsAreSafe must show its fault on FifthRelease.
func TestDefaultsOfFifthReleaseAreUnsafe(t *testing.T) {
	t.Parallel()
	released := buildRelease(t, brokerproc.FifthRelease)
	for _, c := range defaultsCases {
		c.check(t, released, c.unsafe)
	}
}
