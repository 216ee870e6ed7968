package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// kgoTests are franz-go's own, in the version that test/conformance/go pins.
const kgoTests = "github.com/twmb/franz-go/pkg/kgo"

// leftOut are tests of kgo that are not run, by their names, and why. Any other that skips itself fails the run.
var skippedTests = []struct{ names, why string }{
	{"TestTxnEtl", "there are no transactions"},
	{"TestShareGroup.*|TestConsumeRegexShareSkipsInternal", "there are no share groups (KIP-932)"},
	{"Test848.*|.*/848(/.*)?", "there are no groups of the newer protocol (KIP-848)"},
	{"TestSCRAMAuth.*|TestOAuthAuth", "there is no authentication"},
	{"TestIssueProduceBrokerTooOldFailsRecords", "it is for brokers that do not advertise version 2 of Produce"},
}

// runKgo runs these tests against the target.
func runKgo(ctx context.Context, t *target, root string, out io.Writer) error {
	var names []string
	for _, left := range skippedTests {
		names = append(names, left.names)
		fmt.Fprintf(out, "kgo without %s: %s\n", left.names, left.why)
	}
	not := "^(" + strings.Join(names, "|") + ")$"
	cmd := exec.CommandContext(ctx, "go", "test", "-json", "-count=1", "-timeout=15m", "-skip="+not, kgoTests)
	cmd.Dir = filepath.Join(root, "test", "conformance", "go")
	cmd.Env = append(os.Environ(), "KGO_SEEDS="+t.bootstrap, "KGO_TEST_RF=1", "KGO_TEST_RECORDS=50000", "KGO_LOG_LEVEL=none")
	var stderr strings.Builder
	cmd.Stderr = &stderr
	events, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return fmt.Errorf("start the tests of kgo: %w", err)
	}
	begin := time.Now()
	passed, wrong := readTests(events, regexp.MustCompile(not))
	err = cmd.Wait()
	fmt.Fprintf(out, "kgo: %d tests passed, %.1f s\n%s", passed, time.Since(begin).Seconds(), wrong)
	if err != nil || wrong != "" || passed == 0 {
		return errors.Join(fmt.Errorf("the tests of kgo failed against %s\n%s", t.name, stderr.String()), err)
	}
	return nil
}

// readTests reads what go test -json prints. It counts the tests that passed, and returns what others have printed that
// failed, or that skipped themselves and may not.
func readTests(events io.Reader, maySkip *regexp.Regexp) (passed int, wrong string) {
	printed := make(map[string]string)
	for lines := json.NewDecoder(events); ; {
		var event struct{ Action, Test, Output string }
		if err := lines.Decode(&event); err != nil { // the end, or what go test says in its own words
			return passed, wrong
		}
		switch {
		case event.Action == "output":
			printed[event.Test] += event.Output
		case event.Action == "fail", event.Action == "skip" && !maySkip.MatchString(event.Test):
			wrong += printed[event.Test]
		case event.Action == "pass" && event.Test != "":
			passed++
		}
	}
}
