//go:build integration

package e2e

import (
	"regexp"
	"strings"
	"testing"
)

// The secured cluster on one machine in docs/security.md works as written, on free ports.
func TestSecurityWalkthrough(t *testing.T) {
	t.Parallel()
	_, section, _ := strings.Cut(readPage(t, "docs/security.md"), "\n## A secured cluster")
	section, _, _ = strings.Cut(section, "\n## ")
	var script string
	for _, e := range shellExamples(t, section) {
		script += e.script
	}
	if n := len(regexp.MustCompile(`(?m)^(\(?\w+) `).FindAllString(script, -1)); n == 0 || n > 10 {
		t.Fatalf("the walk-through has %d commands, want 1 to 10:\n%s", n, script)
	}
	// Port 909$n becomes ${p909[n]}, and 9091 becomes ${p909[1]}.
	setup := "trap 'kill $(jobs -p); wait; tail -n 5 node?.log' EXIT\n"
	for _, prefix := range []string{"909", "919", "964"} {
		setup += "p" + prefix + "=(0"
		for range 3 {
			address := freeAddr(t)
			setup += " " + address[strings.LastIndexByte(address, ':')+1:]
		}
		setup += ")\n"
	}
	script = regexp.MustCompile(`127\.0\.0\.1:(\d{3})\$?(\w)`).ReplaceAllString(script, "127.0.0.1:$${p${1}[${2}]}")
	script += `
oncemq consume payments -e | sed 's/^/stored: /'
oncemq topic describe payments --json
oncemq consume payments -e --profile app || echo "exit code $?"
`
	out, err := pageShell(t, t.TempDir(), setup+script).CombinedOutput()
	for _, want := range []string{"stored: invoice 1\n", `"replication_factor":3`, "oncemq acl allow User:app --consume --topic payments", "exit code 1\n"} {
		if err != nil || !strings.Contains(string(out), want) {
			t.Fatalf("error %v, or no %q in\n%s", err, want, out)
		}
	}
}
