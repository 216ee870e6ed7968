//go:build integration

package e2e

import (
	"strings"
	"testing"
)

// Topics can be listed and described through the one node that responds while the others accept
// connections but stay silent.
func TestDescribeWithFrozenNodes(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	topic := createTopic(t, c.Node(0), 1)
	for node := 1; node < c.Nodes(); node++ {
		if err := c.Node(node).Pause(); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = c.Node(node).Resume() }()
	}
	var commands []*command
	for _, args := range [][]string{{"list"}, {"describe"}, {"describe", topic}} {
		commands = append(commands, startCLI(t, c.Node(0), append([]string{"topic"}, args...)...))
	}
	for _, command := range commands {
		if out, _ := command.mustExit(0); !strings.Contains(out, topic) {
			t.Errorf("%v printed %q", command.cmd.Args, out)
		}
	}
}
