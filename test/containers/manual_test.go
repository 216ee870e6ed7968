//go:build containers && linux

package containers_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// manualCommands returns the first block of shell commands that contains text, in a page of docs/.
func manualCommands(t *testing.T, page, text string) string {
	t.Helper()
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(ostest.ReadText(t, repository+"/docs/"+page), -1) {
		if strings.Contains(block[1], text) {
			return strings.ReplaceAll(block[1], "docker ", dockerClient+" ")
		}
	}
	t.Fatalf("%s has no commands with %q", page, text)
	return ""
}

func TestManualStartsAContainer(t *testing.T) {
	needImage(t)
	t.Cleanup(func() { docker(t, "rm", "--force", "oncemq") })
	launch, use, _ := strings.Cut(manualCommands(t, "deploy.md", "docker run"), dockerClient+" exec")
	run(t, "", "sh", "-ec", launch)
	container("oncemq").awaitReady(t)
	run(t, "", "sh", "-ec", dockerClient+" exec"+use)
	run(t, "", hostBinary, "topic", "create", "payments")
}

func TestComposeIsHealthyOnlyWithAMajority(t *testing.T) {
	needImage(t)
	ostest.ReadText(t, repository+"/packaging/compose.yaml") // so that a change invalidates the test cache
	compose := func(args ...string) string {
		return docker(t, append([]string{"compose", "-f", "packaging/compose.yaml"}, args...)...)
	}
	t.Cleanup(func() { compose("down", "--volumes") })
	run(t, "", "sh", "-ec", manualCommands(t, "deploy.md", "docker compose up"))

	first := container(compose("ps", "--quiet", "node1"))
	compose("stop", "node2", "node3")
	first.awaitHealth(t, "unhealthy")
	if err := contains(first.inspect(t, "json .State.Health"), "waiting for a majority"); err != nil {
		t.Error(err)
	}
	compose("start")
	first.awaitReady(t)
	if got := run(t, "", hostBinary, "consume", "payments", "-e"); got != "invoice 1" {
		t.Errorf("consumed %q on the host, want the manual's record", got)
	}
}
