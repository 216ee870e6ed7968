//go:build integration

package chaos

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/internal/fakebroker"
	"github.com/oncemq/oncemq/test/internal/harness"
)

var errTest = errors.New("broken")

// verify still runs after a violation, but not after another error of the faults.
func TestLogsAreVerifiedAfterAViolation(t *testing.T) {
	for faults, want := range map[error]bool{nil: true, harness.ErrViolated: true, errTest: false} {
		verified := false
		err := New("", io.Discard).UnderLoad(t.Context(), new(Load),
			func(context.Context) error { return faults },
			func(context.Context) error { verified = true; return nil })
		if verified != want || err != faults {
			t.Errorf("after %v: verified = %v, error = %v", faults, verified, err)
		}
	}
}

func TestOnlyAFailedRunKeepsItsDirectory(t *testing.T) {
	for problem, test := range map[string]func(*Run) error{
		"":                  func(*Run) error { return nil },
		"seed 7: broken":    func(*Run) error { return errTest },
		"violated:\n  lost": func(r *Run) error { r.Violate("lost"); return nil },
		"inconclusive":      func(r *Run) error { r.Fail("inconclusive"); return nil },
		"exited by itself": func(r *Run) error {
			r.Binary = "true"
			_, _ = r.StartCluster(t.Context(), brokerproc.ClusterConfig{Nodes: 1})
			return nil
		},
	} {
		r := New("", io.Discard)
		r.Seed, r.Dir = 7, filepath.Join(t.TempDir(), "data")
		err := r.Do(func() error { return test(r) })
		fakebroker.WantError(t, err, problem)
		if err != nil && !strings.HasSuffix(err.Error(), "kept in "+r.Dir) {
			t.Errorf("%q: error = %v, want one that names the directory", problem, err)
		}
		if r.Err() != nil && !errors.Is(err, harness.ErrViolated) {
			t.Errorf("%q: error = %v, want ErrViolated", problem, err)
		}
		if _, err := os.Stat(r.Dir); (err == nil) != (problem != "") {
			t.Errorf("%q: stat = %v", problem, err)
		}
	}
}

func TestExistingDirectoryIsRejected(t *testing.T) {
	r := New("", io.Discard)
	r.Dir = t.TempDir()
	fakebroker.WantError(t, r.Do(func() error { return nil }), "exists")
}

func TestSeedIsRandomUnlessGiven(t *testing.T) {
	r := New("", io.Discard)
	flags := r.Flags()
	if r.Seed == 0 {
		t.Error("the default seed is 0")
	}
	if err := flags.Parse([]string{"--seed", "7"}); err != nil || r.Seed != 7 {
		t.Errorf("seed = %d, %v, want 7", r.Seed, err)
	}
}
