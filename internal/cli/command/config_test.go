package command

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/serve"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

func readDoc(t *testing.T, name string) string {
	t.Helper()
	document, err := os.ReadFile("../../../docs/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(document)
}

// docs/configuration.md lists exactly the flags of serve, with their defaults.
func TestConfigDocListsServeFlags(t *testing.T) {
	document := readDoc(t, "configuration.md")
	flags := serve.Command(serve.Process{}).Flags()
	written := map[string]bool{}
	for _, row := range regexp.MustCompile("(?m)^\\| `--([a-z-]+)(?: [A-Z:=.]+)?` \\| (.*?) \\|").FindAllStringSubmatch(document, -1) {
		name, value := row[1], row[2]
		written[name] = true
		f := flags.Lookup(name)
		if f == nil {
			t.Errorf("docs/configuration.md lists --%s, which serve does not have", name)
			continue
		}
		want := "`" + f.DefValue + "`"
		if f.DefValue == "" || f.DefValue == "[]" {
			want = "none"
		}
		switch name {
		case "advertise":
			want = "same as `--listen`"
		case "peer-advertise":
			want = "same as `--peer-listen`"
		case "node-id":
			want = "automatic"
		}
		if value != want {
			t.Errorf("docs/configuration.md gives %s as the default of --%s, want %s", value, name, want)
		}
	}
	for _, usage := range regexp.MustCompile(`(?m)^ +--([a-z-]+)`).FindAllStringSubmatch(flags.FlagUsages(), -1) {
		if !written[usage[1]] {
			t.Errorf("docs/configuration.md does not list --%s", usage[1])
		}
	}
}

// docs/settings.md contains the settings tables verbatim.
func TestConfigDocMatchesSettingsTable(t *testing.T) {
	ofTopic := map[string]string{}
	for _, s := range settings.Topics() {
		ofTopic[s.Fallback] = s.Name
	}
	var effective, fixed strings.Builder
	for _, s := range settings.Supported() {
		value, later := "–", "–"
		if s.Default != "" {
			value = "`" + s.Default + "`"
		}
		if topic, ok := ofTopic[s.Name]; ok && s.Dynamic {
			later = "`" + topic + "`"
		} else if s.Dynamic {
			later = "yes"
		}
		fmt.Fprintf(&effective, "| `%s` | %s | %s | %s | %s |\n", s.Name, value, s.Allowed(), later, s.Help)
	}
	var harmless, keys strings.Builder
	for _, s := range settings.Topics() {
		if settings.IsKeySetting(s.Name) {
			fmt.Fprintf(&keys, "| `%s` | `%s` | %s | %s |\n", s.Name, s.Default, s.Allowed(), s.Help)
		}
	}
	names, harmlessNames := map[string][]string{}, map[string][]string{}
	for _, s := range slices.Concat(settings.Brokers(), settings.Topics()) {
		byReason := names
		if s.Harmless() {
			byReason = harmlessNames
		}
		if !s.Effective() && !slices.Contains(byReason[s.Help], s.Name) {
			byReason[s.Help] = append(byReason[s.Help], s.Name)
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(harmlessNames)) {
		fmt.Fprintf(&harmless, "| %s | %s |\n", reason, strings.Join(harmlessNames[reason], ", "))
	}
	for _, reason := range slices.Sorted(maps.Keys(names)) {
		fmt.Fprintf(&fixed, "| %s | %s |\n", reason, strings.Join(names[reason], ", "))
	}
	for head, want := range map[string]string{
		"| Setting | Default | Valid values | Dynamic | Description |\n|---|---|---|---|---|\n": effective.String(),
		"| Reason | Settings |\n|---|---|\n":                                                    fixed.String(),
		"| Why it is harmless | Settings |\n|---|---|\n":                                        harmless.String(),
		"| Topic setting | Default | Valid values | Description |\n|---|---|---|---|\n":         keys.String(),
	} {
		_, table, _ := strings.Cut(readDoc(t, "settings.md"), head)
		table, _, _ = strings.Cut(table, "\n\n")
		if strings.TrimSuffix(table, "\n")+"\n" != want {
			t.Errorf("docs/settings.md has\n%s\nwant\n%s", table, want)
		}
	}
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
