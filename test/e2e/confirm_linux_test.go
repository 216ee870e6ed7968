//go:build integration

package e2e

import (
	"bufio"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// openPTY returns both ends of a new pseudo-terminal.
func openPTY(t *testing.T) (user, terminal *os.File) {
	t.Helper()
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	user = os.NewFile(uintptr(fd), "ptmx")
	t.Cleanup(func() { user.Close() })
	number, err := unix.IoctlGetUint32(fd, unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	return user, terminal
}

// Destructive commands prompt on the terminal attached to stdin, even if their output is
// redirected.
func TestDestructiveCommandsAskWhenOutputIsRedirected(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	mustRun(t, b, "", "topic", "create", "a")
	mustRun(t, b, "", "group", "reset", "g", "--topic", "a", "--to", "0", "--execute")
	mustRun(t, b, "", "group", "reset", "h", "--topic", "a", "--to", "0", "--execute")
	for _, line := range []string{
		"oncemq topic trim a --before end >/dev/null 2>&1",
		"oncemq group delete g --topic a 2>/dev/null",
		"oncemq group delete h </dev/tty 2>&1 | cat >/dev/null",
		"oncemq topic delete a 2>&1 | cat >/dev/null",
	} {
		// The second run would fail if the first had deleted anything.
		for _, run := range []struct {
			resp string
			code int
		}{{"n\n", exitFailure}, {"y\n", 0}} {
			user, terminal := openPTY(t)
			cmd := shell(t, b, line)
			cmd.Stdin, cmd.SysProcAttr = terminal, &syscall.SysProcAttr{Setsid: true, Setctty: true}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			terminal.Close()
			_ = user.SetDeadline(time.Now().Add(waitTimeout))
			if question, err := bufio.NewReader(user).ReadString(']'); !strings.HasSuffix(question, "? [y/N]") {
				t.Fatalf("%s: terminal shows %q (%v), want a prompt", line, question, err)
			}
			if _, err := user.WriteString(run.resp); err != nil {
				t.Fatal(err)
			}
			if err := cmd.Wait(); cmd.ProcessState.ExitCode() != run.code {
				t.Errorf("%s with reply %q: %v, want exit code %d", line, run.resp, err, run.code)
			}
		}
	}
}
