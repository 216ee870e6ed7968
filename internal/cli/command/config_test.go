package command

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/serve"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

func TestServeHelpListsSettings(t *testing.T) {
	if help := serve.Command(serve.Process{}).Long; !strings.HasSuffix(help, settings.Help()) {
		t.Error("serve --help does not list the settings")
	}
}

func TestNumPartitionsLimitMatchesMetadata(t *testing.T) {
	for _, s := range settings.Supported() {
		if s.Name == "num.partitions" && s.Max != metadata.PartitionsPerTopicMax {
			t.Errorf("%s: limit = %d, want %d", s.Name, s.Max, metadata.PartitionsPerTopicMax)
		}
	}
}

func TestCheckConfigPrintsSourcesAndStartsNothing(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "oncemq.toml")
	if err := os.WriteFile(file, []byte("data = '"+filepath.Join(dir, "data")+"'\nlog-level = 'debug'\n[broker]\nnum.partitions = 3\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("ONCEMQ_CONFIG", file)
	t.Setenv("ONCEMQ_LOG_LEVEL", "warn")
	show := func() (string, error) {
		var out strings.Builder
		cmd := serve.Command(serve.Process{})
		cmd.SilenceErrors, cmd.SilenceUsage = true, true
		cmd.SetOut(&out)
		cmd.SetArgs([]string{"--rack", "r1", "--check-config"})
		err := cmd.ExecuteContext(t.Context())
		return out.String(), err
	}
	shown, err := show()
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`data = .*data' +# .*toml: data`, `log-level = 'warn' +# ONCEMQ_LOG_LEVEL`, `rack = 'r1' +# --rack`, `num.partitions = 3 +# .*toml: broker.num.partitions`} {
		if !regexp.MustCompile("(?m)^" + want + "$").MatchString(shown) {
			t.Errorf("output lacks %q:\n%s", want, shown)
		}
	}
	mustNotExist(t, filepath.Join(dir, "data"))
	t.Setenv("ONCEMQ_HTTP", "nowhere")
	if _, err := show(); exitCode(err) != exitUsage || !strings.HasPrefix(err.Error(), `ONCEMQ_HTTP: "nowhere" is not HOST:PORT`) {
		t.Errorf("invalid address in the environment: error = %v", err)
	}
}

func TestInvalidSetFlagIsUsageError(t *testing.T) {
	for _, args := range [][]string{
		{"--set", "num.partitions"}, {"--set", "num.partitions=0"}, {"--set", "no.such.setting=1"}, {"--set", "num.partitions=1", "--set", "num.partitions=1"},
	} {
		dir := t.TempDir() + "/data"
		cmd := serve.Command(serve.Process{})
		cmd.SilenceErrors, cmd.SilenceUsage = true, true
		cmd.SetArgs(append([]string{"--data", dir, "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"}, args...))
		if err := cmd.ExecuteContext(t.Context()); exitCode(err) != exitUsage {
			t.Errorf("%v: %v", args, err)
		}
		mustNotExist(t, dir)
	}
}
