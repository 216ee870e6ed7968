package cmdutil

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

// SecondSignal returns a context that ends at the second signal from now. The first signal ends ctx
// and starts a graceful stop; the second aborts it.
//
// It subscribes immediately. command.Main restores the default action just before ctx ends, so with
// a later subscription a quick second signal would kill the process before it reports undelivered
// records.
func SecondSignal(ctx context.Context) (context.Context, context.CancelFunc) {
	second, cancel := context.WithCancel(context.WithoutCancel(ctx))
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() {
		defer signal.Stop(signals)
		for range cap(signals) {
			select {
			case <-signals:
			case <-second.Done():
				return
			}
		}
		cancel()
	}()
	return second, cancel
}

// SurviveSignals keeps a second Ctrl-C, a hang-up and a closed stdout from killing the process
// before it has removed its temporary directory. The returned context also ends at a hang-up.
func SurviveSignals(ctx context.Context) (context.Context, context.CancelFunc) {
	signal.Ignore(syscall.SIGPIPE)
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // as under nohup
		signals = append(signals, syscall.SIGHUP)
	}
	signal.Notify(make(chan os.Signal, 1), signals...) // never stopped, to keep the exit code
	return signal.NotifyContext(ctx, signals...)
}
