package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/tools/demo"
)

// DemoOptions configures Demo.
type DemoOptions struct {
	Scenes demo.Options
	JSON   bool
	// Color allows ANSI colors if Env.Out is a terminal.
	Color bool
	// Observe, if set, gets each event before it is printed, on another goroutine. It must not block.
	Observe func(demo.Event)
}

// demoBacklog exceeds the events of a run, so that a slow reader does not hold up the brokers.
const demoBacklog = 1024

// demoPauses is how long a terminal shows an event before the next, so that it can be followed.
var demoPauses = map[demo.Type]time.Duration{
	demo.TypeScene:   500 * time.Millisecond,
	demo.TypeNote:    200 * time.Millisecond,
	demo.TypeAttempt: 300 * time.Millisecond,
	demo.TypeResult:  300 * time.Millisecond,
}

// Demo runs the demo and prints its events. It returns once the brokers are removed: with
// ErrInterrupted if ctx ends, and with nil if the reader of Env.Out has exited.
func Demo(ctx context.Context, env Env, o DemoOptions) error {
	running, stop := context.WithCancel(ctx)
	defer stop()
	events := make(chan demo.Event, demoBacklog)
	var runErr error // set before events is closed
	go func() {
		defer close(events)
		runErr = demo.Run(running, o.Scenes, func(e demo.Event) {
			if o.Observe != nil {
				o.Observe(e)
			}
			events <- e
		})
	}()
	printErr := o.print(ctx, env, events)
	stop()
	for range events {
	}
	switch {
	case ctx.Err() != nil:
		return ErrInterrupted
	case errors.Is(printErr, syscall.EPIPE):
		return nil
	case printErr != nil:
		return fmt.Errorf("print the demo: %w", printErr)
	default:
		return runErr
	}
}

// print prints events until the channel is closed or ctx ends.
func (o DemoOptions) print(ctx context.Context, env Env, events <-chan demo.Event) error {
	out := env.Out
	if env.OutPipe != nil {
		out = pipeWriter{ctx, out, env.OutWritable}
	}
	view := demoView{color: o.Color && env.OutTerminal}
	for e := range events {
		var err error
		if o.JSON {
			err = PrintJSON(out, e)
		} else {
			_, err = io.WriteString(out, view.render(e))
		}
		if err != nil || ctx.Err() != nil {
			return err
		}
		if env.OutTerminal && !o.JSON {
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(demoPauses[e.Type]):
			}
		}
	}
	return nil
}
