package command

import (
	"context"
	"os"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// TestMain keeps the commands away from the developer's profiles, settings and database.
func TestMain(m *testing.M) {
	_ = os.Setenv("XDG_CONFIG_HOME", os.DevNull)
	brokerproc.ClearEnv()
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "PG") {
			_ = os.Unsetenv(name)
		}
	}
	goleak.VerifyTestMain(m)
}

// runIn runs a command line in env. line is split at spaces, and each of more is one argument.
func runIn(ctx context.Context, env cmdutil.Env, line string, more ...string) error {
	root := rootCommand(nil)
	root.SetArgs(append(strings.Fields(line), more...))
	return root.ExecuteContext(cmdutil.WithEnv(ctx, env))
}
