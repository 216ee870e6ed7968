package cmdutil

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"testing"
)

// A second signal right after the first ends the second context and never kills the process. The
// test handles the first signal as Main does.
func TestImmediateSecondSignalIsCaught(t *testing.T) {
	for range 500 {
		first, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
		context.AfterFunc(first, stop)
		second, cancel := SecondSignal(first)
		interrupt(t)
		<-first.Done()
		if second.Err() != nil {
			t.Fatal("the first signal ended the second context")
		}
		interrupt(t)
		<-second.Done()
		cancel()
	}
}

func interrupt(t *testing.T) {
	t.Helper()
	if err := syscall.Kill(os.Getpid(), syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
}
