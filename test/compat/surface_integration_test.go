//go:build integration

package compat_test

import (
	"context"
	"path/filepath"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/compat"
)

func TestSurfaceOfEveryReleaseIsKept(t *testing.T) {
	t.Parallel()
	binary, err := brokerproc.Build(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	facts, err := compat.Probe(ctx, binary, releases(t)[0])
	if err != nil {
		t.Error(err)
	}
	if ctx.Err() != nil {
		t.Fatal("the probe timed out")
	}
	for _, release := range releases(t) {
		recorded := readLines(t, filepath.Join(release, "surface.txt"))
		if report := lostFacts(recorded, facts); report != "" {
			t.Errorf("facts of %s that no longer hold (-), with new facts on the same subjects (+):\n%s",
				filepath.Base(release), report)
		}
	}
}
