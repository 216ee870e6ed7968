//go:build soak && linux

package machines_test

import (
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/waittest"
)

const (
	repository = "../.."
	// ownAddress is the test's address on the machines' network.
	ownAddress = "192.0.2.1"
	// hosts gives the names in the manual to the test and the machines.
	hosts = `127.0.0.1 localhost
192.0.2.1 db.example.com source.example.com
192.0.2.11 a.example.com a
192.0.2.12 b.example.com b
192.0.2.13 c.example.com c
`
	// patience limits each command and each wait. Emulation on busy CPUs can be very slow.
	patience = 15 * time.Minute
)

// imageDir holds the output of build-image. It is set only inside the namespaces.
var imageDir = os.Getenv("TEST_MACHINES_IMAGE")

// namespaceScript is the first process in the namespaces, so every emulator ends with it. It
// creates the network, replaces the host's names and name servers, and runs its arguments.
const namespaceScript = `
ip link set lo up
ip link add switch type bridge
ip address add ` + ownAddress + `/24 dev switch
ip link set switch up
for machine in a b c; do
	ip tuntap add "tap-$machine" mode tap
	ip link set "tap-$machine" master switch up
done
printf %s '` + hosts + `' >"$TMPDIR/hosts"
mount --bind "$TMPDIR/hosts" /etc/hosts
mount --bind /dev/null /etc/resolv.conf
"$@"
exit`

func TestMain(m *testing.M) {
	if imageDir != "" {
		m.Run()
	} else if err := runInNamespaces(); err != nil {
		fmt.Fprintln(os.Stderr, "run the test of the machines, which needs root:", err)
		os.Exit(1)
	}
}

// runInNamespaces builds the machines' image, and runs this program again in new namespaces.
func runInNamespaces() error {
	build := exec.Command("./build-image")
	build.Stderr = os.Stderr
	image, err := build.Output()
	if err != nil {
		return fmt.Errorf("build the image: %w", err)
	}

	dir, err := os.MkdirTemp("", "oncemq-machines")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := os.Chmod(dir, 0o755); err != nil { // PostgreSQL runs as another user
		return err
	}
	signal.Notify(make(chan os.Signal, 1), os.Interrupt, syscall.SIGTERM) // so that the cleanup runs

	unshare := []string{"--net", "--mount", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", namespaceScript, "sh"}
	cmd := exec.Command("unshare", append(unshare, os.Args...)...)
	cmd.Env = slices.DeleteFunc(os.Environ(), regexp.MustCompile(`(?i)^(ONCEMQ_|\w+_PROXY=)`).MatchString)
	cmd.Env = append(cmd.Env, "TEST_MACHINES_IMAGE="+strings.TrimSpace(string(image)), "TMPDIR="+dir)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd.Run()
}

// await polls a check until it returns nil. Each check takes CPU time from the machines.
var await = waittest.Poller{Interval: 5 * time.Second, Timeout: patience}.Await

func readText(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func wantContains(t *testing.T, subject, text string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(text, want) {
			t.Fatalf("%s lacks %q:\n%s", subject, want, text)
		}
	}
}

// code matches a fenced block with its indentation, or else a span of code within a line.
var code = regexp.MustCompile("(?ms)^( *)```\\w+\n(.*?)^ *```$|`([^`]+)`")

// manual returns the first block or span of code that contains text, in a page of docs/.
func manual(t *testing.T, page, text string) string {
	t.Helper()
	for _, match := range code.FindAllStringSubmatch(readText(t, repository, "docs", page), -1) {
		indentation, body := match[1], match[2]+match[3]
		if strings.Contains(body, text) {
			return strings.ReplaceAll("\n"+body, "\n"+indentation, "\n")[1:]
		}
	}
	t.Fatalf("%s has no code with %q", page, text)
	return ""
}
