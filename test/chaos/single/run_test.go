//go:build integration

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/fakebroker"
)

// A run over a perfect network has no violations but must still fail, because it tests nothing.
func TestRunWithoutFaultsIsInconclusive(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir()) // a failed run keeps its files
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var out strings.Builder
	r := chaos.New("single", &out)
	err := r.Do(func() error {
		return run(ctx, r, config{fault: "network", records: 500, clients: []string{"franz-go"}})
	})
	if err == nil {
		t.Fatalf("the run has succeeded:\n%s", out.String())
	}
	for f := range proxyFaults {
		if want := fmt.Sprintf("inconclusive: %v 0", f); !strings.Contains(err.Error(), want) {
			t.Errorf("run = %v, want it to contain %q", err, want)
		}
	}
	if !strings.Contains(err.Error(), "franz-go resent no stored batch") || strings.Count(err.Error(), "\n") != 9 {
		t.Errorf("run = %v, want one line per fault and one for the client", err)
	}
	if !strings.Contains(out.String(), "500 records read: 0 lost, 0 duplicate, 0 phantom, 0 reordered, 0 at a wrong offset") {
		t.Errorf("printed:\n%s", out.String())
	}
}

func TestFailedRunCopiesTheDataFromTheSmallDisk(t *testing.T) {
	c := &chaosTest{Run: chaos.New("single", io.Discard)}
	c.Dir = filepath.Join(t.TempDir(), "work")

	err := c.Do(func() error {
		if err := c.putDataIn(t.TempDir()); err != nil {
			return err
		}
		c.Violate("lost")
		return os.WriteFile(filepath.Join(c.data, "file"), nil, 0o600)
	})

	fakebroker.WantError(t, err, "lost")
	if _, err := os.Stat(c.Path("node-1/file")); err != nil {
		t.Error(err)
	}
}
