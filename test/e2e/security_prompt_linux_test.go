//go:build integration

package e2e

import (
	"bufio"
	"io"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestPasswordPromptHasNoEcho(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	for _, run := range []struct {
		repeated string
		code     int
	}{{"typo", exitUsage}, {plantedPassword, 0}} {
		user, terminal := openPTY(t)
		cmd := w.command("oncemq user create app")
		cmd.Stdin, cmd.SysProcAttr = terminal, &syscall.SysProcAttr{Setsid: true, Setctty: true}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		terminal.Close()
		_ = user.SetDeadline(time.Now().Add(waitTimeout))
		screen, shown := bufio.NewReader(user), ""
		for _, typed := range []string{plantedPassword, run.repeated} {
			prompt, err := screen.ReadString(':')
			if err != nil {
				t.Fatalf("terminal shows %q (%v), want a prompt", prompt, err)
			}
			shown += prompt
			_, _ = user.WriteString(typed + "\n")
		}
		rest, _ := io.ReadAll(screen) // ends with an error when the command exits
		if err := cmd.Wait(); cmd.ProcessState.ExitCode() != run.code || strings.Contains(shown+string(rest), plantedPassword) {
			t.Errorf("exit: %v, want code %d; terminal shows %q", err, run.code, shown+string(rest))
		}
	}
	w.expect(0, "oncemq profile create app -b $BROKER --tls-ca ca.crt --user app --check < admin.pw")
}
