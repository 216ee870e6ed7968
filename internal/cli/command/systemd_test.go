package command

import (
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func TestSystemdIsNotifiedOfReadyAndStopping(t *testing.T) {
	address := filepath.Join(t.TempDir(), "notify")
	manager, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: address, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer manager.Close()
	t.Setenv("NOTIFY_SOCKET", address)
	hear := func(want string) {
		t.Helper()
		message := make([]byte, 64)
		n, err := manager.Read(message)
		if err != nil || string(message[:n]) != want {
			t.Errorf("notification = %q, %v, want %q", message[:n], err, want)
		}
	}
	withServe(t, serveFlags{data: t.TempDir(), http: "127.0.0.1:0"}, func(*rawclient.Client, string) { hear("READY=1") })
	hear("STOPPING=1")
}

// The unit's command line uses the state directory unless the operator sets another one, and never
// leaves a node's data behind.
func TestUnitChoosesDataDirectory(t *testing.T) {
	unit, packaged := readPackagingFile(t, "oncemq.service"), readPackagingFile(t, "oncemq.toml")
	start := regexp.MustCompile(`(?m)^ExecStart=\S+ serve (.*)$`).FindStringSubmatch(unit)
	if start == nil || !strings.Contains(unit, "\nStateDirectory=oncemq oncemq-id\n") || !strings.Contains(start[1], "--cluster-id-file /var/lib/oncemq-id/") {
		t.Fatalf("the unit must run serve with a state directory for the data and one for the ID:\n%s", unit)
	}
	const released = "listen = \"127.0.0.1:9092\"\n[broker]\n" // a file without the key data
	t.Chdir(t.TempDir())
	withBroker(t, "used", func(*rawclient.Client, string) {})
	if err := os.Symlink("used", "link"); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ name, state, file, extension, variable, want, wantErr string }{
		{name: "packaged file", state: "new", file: packaged, want: "new"},
		{name: "released file", state: "used", file: released, want: "used"},
		{name: "data in the file", state: "new", file: `data = "other"`, want: "other"},
		{name: "log.dirs in the file", state: "new", file: "log.dirs=other", extension: ".properties", want: "other"},
		{name: "variable", state: "new", file: `data = "other"`, variable: "third", want: "third"},
		{name: "link to the state directory", state: "used", file: `data = "link"`, want: "link"},
		{name: "data left behind", state: "used", file: `data = "other"`, wantErr: "used holds a node's data"},
		{name: "not a key", state: "new", file: `default-data = "other"`, wantErr: "unknown key"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv("ONCEMQ_DATA", c.variable)
			createFile(t, "config"+c.extension, c.file)
			paths := strings.NewReplacer("/etc/oncemq.toml", "config"+c.extension, "/var/lib/oncemq", c.state)
			out, _, err := checkConfig(t, strings.Fields(paths.Replace(start[1]))...)
			if c.wantErr != "" {
				if err == nil || !strings.Contains(err.Error(), c.wantErr) {
					t.Fatalf("error = %v, want %q", err, c.wantErr)
				}
			} else if err != nil || !regexp.MustCompile(`(?m)^data = '`+c.want+`'`).MatchString(out) {
				t.Fatalf("error = %v, want data in %s:\n%s", err, c.want, out)
			}
		})
	}
}

// The copier's unit needs only the two files that its comment names.
func TestMirrorUnitRunsCopier(test *testing.T) {
	t := mirrorTest{test}
	start := regexp.MustCompile(`(?m)^ExecStart=\S+ mirror run (.*)$`).FindStringSubmatch(readPackagingFile(test, "oncemq-mirror.service"))
	if start == nil {
		t.Fatal("the unit does not run the copier")
	}

	t.Chdir(t.TempDir())
	for _, side := range []string{"source", "destination"} {
		createFile(test, side+".properties", "bootstrap.servers="+brokertest.Start(t, 1, smallInternalTopics).Addr(1))
	}
	t.want("topic create t -F source.properties", 0)

	local := strings.NewReplacer("/etc/oncemq-mirror/", "", ":9645", ":0", "$MIRROR_OPTIONS", "")
	t.startCopier(local.Replace(start[1])).awaitMetrics(`\noncemq_mirror_checkpoint_timestamp_seconds [1-9]`)
	t.want("mirror status -F destination.properties", 0)
}

func readPackagingFile(t *testing.T, name string) string {
	t.Helper()
	return ostest.ReadText(t, "../../../packaging/"+name)
}
