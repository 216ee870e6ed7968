package command

import "testing"

func TestInvalidSetFlagIsUsageError(t *testing.T) {
	for _, args := range [][]string{
		{"--set", "num.partitions"}, {"--set", "num.partitions=0"}, {"--set", "no.such.setting=1"}, {"--set", "num.partitions=1", "--set", "num.partitions=1"},
	} {
		dir := t.TempDir() + "/data"
		cmd := serveCommand()
		cmd.SilenceErrors, cmd.SilenceUsage = true, true
		cmd.SetArgs(append([]string{"--data", dir, "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"}, args...))
		if err := cmd.ExecuteContext(t.Context()); exitCode(err) != exitUsage {
			t.Errorf("%v: %v", args, err)
		}
		mustNotExist(t, dir)
	}
}
