package command

import (
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"testing"
)

// checkConfig runs serve --check-config, and returns its standard output and standard error.
func checkConfig(t *testing.T, args ...string) (stdout, stderr string, err error) {
	t.Helper()
	var out, log strings.Builder
	root := rootCommand(nil)
	root.SetOut(&out)
	root.SetErr(&log)
	root.SetArgs(append([]string{"serve", "--check-config"}, args...))
	err = root.ExecuteContext(t.Context())
	return out.String(), log.String(), err
}

func createFile(t *testing.T, path, content string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestHomeIsExpandedInEverySource(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Chdir(t.TempDir())
	createFile(t, home+"/c.toml", "data = '~/toml'")
	createFile(t, home+"/c.properties", "log.dirs=~/kafka")
	createFile(t, "~/old/LOCK", "") // in a directory that is named ~
	account, err := user.LookupId("0")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ arg, variable, want string }{
		{"--config=~/c.toml", "", home + "/toml"},
		{"--config=$HOME/c.properties", "", home + "/kafka"},
		{"--config=~/c.toml", "${HOME}/variable", home + "/variable"},
		{"--data=~/flag", "", home + "/flag"},
		{"--data=~" + account.Username + "/oncemq-test", "", filepath.Join(account.HomeDir, "oncemq-test")},
		{"--data=~/old", "", "~/old"},
		{"--data=./~/d", "", "./~/d"},
		{"--data=~no-such-user/d", "", "~no-such-user/d"},
	} {
		t.Setenv("ONCEMQ_DATA", c.variable)
		if out, _, err := checkConfig(t, c.arg); err != nil || !strings.Contains(out, "data = '"+c.want+"'") {
			t.Errorf("%s, ONCEMQ_DATA=%s: %v, output:\n%.400s\nwant data = %s", c.arg, c.variable, err, out, c.want)
		}
	}
	t.Setenv("HOME", "")
	if _, _, err := checkConfig(t, "--data=~/d"); exitCode(err) != exitUsage || !strings.Contains(err.Error(), "$HOME") {
		t.Errorf("without HOME: error = %v, want a usage error that names it", err)
	}
}

func TestHomeIsExpandedInOtherCommands(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	unused := freeAddr(t)
	for _, line := range []string{
		"check-data ~/missing", "accept-loss ~/missing t/0",
		"produce t --file=~/missing -b " + unused, "topic list --command-config=~/missing -b " + unused,
	} {
		root := rootCommand(nil)
		root.SetArgs(strings.Fields(line))
		if err := root.ExecuteContext(t.Context()); err == nil || !strings.Contains(err.Error(), home+"/missing") {
			t.Errorf("%s: error = %v, want one about %s/missing", line, err, home)
		}
	}
}

func TestKafkaDataDirectoryIsRejected(t *testing.T) {
	dir := t.TempDir()
	createFile(t, dir+"/logs/meta.properties", "version=1\n")
	createFile(t, dir+"/server.properties", "log.dirs="+dir+"/logs\n")
	for _, arg := range []string{"--config=" + dir + "/server.properties", "--data=" + dir + "/logs"} {
		if _, _, err := checkConfig(t, arg); exitCode(err) != exitUsage || !strings.Contains(err.Error(), "is a Kafka data directory") {
			t.Errorf("%s: error = %v, want a usage error", arg, err)
		}
	}
	createFile(t, dir+"/logs/groups/0000000000000000/segment", "")
	if _, _, err := checkConfig(t, "--data", dir+"/logs"); err != nil {
		t.Errorf("after OnceMQ has used the directory: %v", err)
	}
}

// Warnings go to standard error, so that the printed configuration stays valid.
func TestCheckConfigLogsWarnings(t *testing.T) {
	file := t.TempDir() + "/server.properties"
	createFile(t, file, "num.io.threads=8\nlisteners=PLAINTEXT://a:1,B://b:2\nlistener.security.protocol.map=B:PLAINTEXT\n")
	t.Setenv("KAFKA_LOG_RETENTION_HOURS", "-1")
	out, log, err := checkConfig(t, "--config", file, "--advertise", "a:1", "--allow-anonymous")
	if err != nil || !strings.Contains(log, "equivalent=ONCEMQ_BROKER_LOG_RETENTION_HOURS") || !strings.Contains(log, "settings=num.io.threads") {
		t.Errorf("error %v, log:\n%swant both warnings", err, log)
	}
	createFile(t, file+".toml", out)
	if again, _, err := checkConfig(t, "--config", file+".toml"); err != nil || !strings.Contains(again, "listen = ['a:1', 'b:2']") {
		t.Errorf("loading the printed configuration: %v, output:\n%.400s\nwant both listeners", err, again)
	}
}
