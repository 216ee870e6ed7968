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

// kgoTests is franz-go's own test package, at the version that test/conformance/go pins.
const kgoTests = "github.com/twmb/franz-go/pkg/kgo"

// skippedTests lists the kgo tests that are not run, with reasons. Any other skipped test fails the
// run.
var skippedTests = []struct{ names, why string }{
	{"TestTxnEtl", "transactions are not supported"},
	{"TestShareGroup.*|TestConsumeRegexShareSkipsInternal", "share groups (KIP-932) are not supported"},
	{"TestSCRAMAuth.*|TestOAuthAuth", "they need further listeners, and unsigned tokens; --security covers logins"},
	{"TestIssueProduceBrokerTooOldFailsRecords", "it needs a broker that does not advertise Produce v2"},
}

// runKgo runs franz-go's tests against the target.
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
		return fmt.Errorf("start kgo tests: %w", err)
	}
	begin := time.Now()
	passed, wrong := readTests(events, regexp.MustCompile(not))
	err = cmd.Wait()
	fmt.Fprintf(out, "kgo: %d tests passed, %.1f s\n%s", passed, time.Since(begin).Seconds(), wrong)
	if err != nil || wrong != "" || passed == 0 {
		return errors.Join(fmt.Errorf("kgo tests failed against %s\n%s", t.name, stderr.String()), err)
	}
	return nil
}

// readTests parses the output of go test -json. It returns the number of passed tests, and the
// output of those that failed or were skipped unexpectedly.
func readTests(events io.Reader, maySkip *regexp.Regexp) (passed int, wrong string) {
	printed := make(map[string]string)
	for lines := json.NewDecoder(events); ; {
		var event struct{ Action, Test, Output string }
		if err := lines.Decode(&event); err != nil { // EOF, or output that is not JSON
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
