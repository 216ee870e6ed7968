package serve

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOrdinaryConfigFilesAreAcceptedOrExplained(t *testing.T) {
	const yaml = "listen: 127.0.0.1:9092\nbroker:\n  log.retention.hours: 24\n"
	for _, x := range []struct {
		name, content string
		valid         bool
		want          []string
	}{
		{"a.properties", "\nbroker.rack=a # zone", true, []string{"rack = 'a # zone'", "line=2", "part of the value"}},
		{"a.properties", `log.dirs=C:\kafka\data`, true, []string{"data = 'C:kafkadata'", "line=1", "backslash"}},
		{"a.properties", "listeners=SSL://:9093\n" + `ssl.keystore.location=C:\kafka\k.jks`, false, []string{"line=2", "backslash"}},
		{"a.properties", "broker.rack:\n  num.partitions=x", false, []string{`invalid value "x"`}},
		{"a.toml", "log-level = 'INFO'\nlog-format = 'JSON'\npeer-tls = 'Off'\nnode-id = 0", true, []string{`"msg":"ignoring node ID 0`}},
		{"a.toml", "[broker]\nlog.cleanup.policy = 'Compact'\nlog.message.timestamp.type = 'LOGAPPENDTIME'", true, []string{"= 'compact'", "= 'LogAppendTime'"}},
		{"a.toml", "[broker]\nlog.cleaner.min.cleanable.ratio = 0.25", true, []string{"ratio = '0.25'"}},
		{"a.yaml", yaml, false, []string{"YAML is not supported; use TOML"}},
		{"a.conf", "log.dirs=/data", false, []string{"extension .properties"}},
		{"a.conf", "num.partitions=3", false, []string{"extension .properties"}},
		{"a.JSON", `{"rack": "a"}`, false, []string{"JSON is not supported"}},
	} {
		path := filepath.Join(t.TempDir(), x.name)
		if err := os.WriteFile(path, []byte(x.content), 0o600); err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		cmd := Command(Process{})
		cmd.SilenceUsage = true
		cmd.SetOut(&out)
		cmd.SetErr(&out)
		cmd.SetArgs([]string{"--check-config", "--config", path})
		err := cmd.Execute()
		for _, want := range x.want {
			if (err == nil) != x.valid || !strings.Contains(out.String(), want) {
				t.Errorf("%s with %q: error %v, want %q in\n%s", x.name, x.content, err, want, &out)
			}
		}
	}
}
