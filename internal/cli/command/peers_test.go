package command

import (
	"fmt"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/serve"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/node"
)

// The exit code shows a service manager that a restart will not help.
func TestBootstrapErrorsMapToExitCodes(t *testing.T) {
	for err, want := range map[error]int{
		bootstrap.ErrFounders: exitUsage, bootstrap.ErrJoin: exitUsage, bootstrap.ErrEmptied: exitCorrupt, node.ErrRejected: exitCorrupt,
		node.ErrSuperseded: exitInUse,
	} {
		if got := exitCode(cmdutil.Failed(fmt.Errorf("open: %w", err))); got != want {
			t.Errorf("%v: exit code = %d, want %d", err, got, want)
		}
	}
}

// Invalid cluster flags are rejected before anything is created, with an error that states the
// valid input.
func TestInvalidPeerFlagsAreUsageErrors(t *testing.T) {
	const three = "--founders a:9192,b:9192,c:9192"
	for flags, want := range map[string]string{
		"--peer-listen a:9192":                                         "--founders: a list of the founding voters",
		"--peer-advertise a:9192":                                      "--peer-listen: HOST:PORT is required",
		three:                                                          "--peer-listen: HOST:PORT is required",
		"--founders=":                                                  "--peer-listen: HOST:PORT is required",
		"--founders= --peer-listen a:9192":                             "--founders: a list of the founding voters",
		three + " --peer-listen a":                                     "--peer-listen: \"a\" is not HOST:PORT",
		three + " --peer-listen a:0":                                   "port 0",
		three + " --peer-listen a:70000":                               "--peer-listen: \"a:70000\" has an invalid port",
		three + " --peer-listen d:9192":                                "--founders: this node's address d:9192 (from --peer-listen) is not among a:9192,b:9192,c:9192",
		three + " --peer-listen a:9193":                                "is not among",
		three + " --peer-listen 0.0.0.0:9192":                          "set --peer-advertise to its entry",
		three + " --peer-listen :9192 --peer-advertise d:9192":         "--founders: this node's address d:9192 (from --peer-advertise)",
		"--founders a:9192,b:9192,a:9192 --peer-listen a:9192":         "--founders: a:9192 is given more than once",
		"--founders a:9192,b --peer-listen a:9192":                     "--founders: \"b\" is not HOST:PORT",
		"--founders a:9192,b:0 --peer-listen a:9192":                   "--founders: \"b:0\" has port 0",
		"--founders a:9192,:9192 --peer-listen a:9192":                 "--founders: \":9192\"",
		"--founders a:9192,[::]:9192 --peer-listen a:9192":             "is a wildcard address",
		"--founders a:9192,,b:9192 --peer-listen a:9192":               "--founders: \"\" is not HOST:PORT",
		"--founders a:1,a:2,a:3,a:4,a:5,a:6,a:7,a:8 --peer-listen a:1": "--founders: 8 nodes, at most 7",
		"--join a:9192":                                                "--peer-listen: HOST:PORT is required",
		"--join= --peer-listen d:9192":                                 "--join: the peer address of at least one node",
		"--join a --peer-listen d:9192":                                "--join: \"a\" is not HOST:PORT",
		"--join a:9192 --peer-listen 0.0.0.0:9192":                     "set --peer-advertise to the address",
		"--join a:9192 --peer-listen d:9192 --node-id -1":              "--node-id: invalid value -1",
		"--rack r\tr":                                                  "--rack: ",
		"--rack " + strings.Repeat("r", 256):                           "--rack: ",
	} {
		dir := t.TempDir() + "/data"
		cmd := serve.Command(serve.Process{})
		cmd.SilenceErrors, cmd.SilenceUsage = true, true
		cmd.SetArgs(append([]string{"--data", dir, "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"}, strings.Split(flags, " ")...))
		err := cmd.ExecuteContext(t.Context())
		if exitCode(err) != exitUsage || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error = %v, want a usage error containing %q", flags, err, want)
		}
		mustNotExist(t, dir)
	}
}
