package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

// restartDelay keeps a program whose database is down from using a whole CPU for its starts.
const restartDelay = 500 * time.Millisecond

// service is a program that runs until the test stops it. Its output goes to NAME.log.
type service struct {
	name, log string
	// command is called at each start, so that a restarted client gets the active site's addresses.
	command func() []string
	// supervised is set for the example's programs, which exit on errors by design. Any other
	// program that exits by itself fails the run.
	supervised bool
	run        *chaos.Run

	mu      sync.Mutex
	process *apachekafka.Process // nil while the service is stopped
}

func (w *world) newService(name string, supervised bool, command func() []string) *service {
	s := &service{name: name, log: w.Path(name + ".log"), command: command, supervised: supervised, run: w.Run}
	w.CloseAtEnd(s.Kill)
	return s
}

// Restart starts a service that is not running.
func (s *service) Restart(context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.spawn(s.command())
}

// spawn needs s.mu.
func (s *service) spawn(command []string) error {
	process, err := apachekafka.StartProcess(s.log, command[0], command[1:]...)
	if err != nil {
		return fmt.Errorf("%s: %w", s.name, err)
	}
	s.process = process
	go s.supervise(process, command)
	return nil
}

func (s *service) supervise(process *apachekafka.Process, command []string) {
	<-process.Done()
	if s.supervised {
		<-time.After(restartDelay)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.process != process {
		return // the test has stopped it
	}
	if !s.supervised {
		s.run.Violate("%s has exited:\n%s", s.name, process.Output())
	} else if err := s.spawn(command); err != nil {
		s.run.Violate("%v", err)
	}
}

// release ends the supervision, and returns the process if there is one.
func (s *service) release() *apachekafka.Process {
	s.mu.Lock()
	defer s.mu.Unlock()
	process := s.process
	s.process = nil
	return process
}

// Kill sends SIGKILL and waits for the exit.
func (s *service) Kill() error {
	if process := s.release(); process != nil {
		return process.Kill()
	}
	return nil
}

// stop sends SIGTERM and waits for the exit.
func (s *service) stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()

	process := s.release()
	status, err := process.Terminate(ctx)
	if err != nil && !errors.Is(err, os.ErrProcessDone) {
		return errors.Join(fmt.Errorf("stop %s: %w", s.name, err), process.Kill())
	}
	if status > 0 && !s.supervised {
		return fmt.Errorf("%s has exited with %d after SIGTERM:\n%s", s.name, status, process.Output())
	}
	return nil
}

// Pause sends SIGSTOP. If the program has just exited, Pause waits for its successor.
func (s *service) Pause() error {
	return s.run.Await(context.Background(), s.name+" to run", func(context.Context) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if err := s.process.Pause(); s.supervised {
			return err
		}
		return nil // supervise reports the exit
	})
}

// Resume sends SIGCONT.
func (s *service) Resume() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.process.Resume(); !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return nil // it was already exiting at the pause
}

// each takes an action on all services at once.
func each(ctx context.Context, services []*service, action func(*service, context.Context) error) error {
	errs := make([]error, len(services))
	var actions sync.WaitGroup
	for i, s := range services {
		actions.Go(func() { errs[i] = action(s, ctx) })
	}
	actions.Wait()
	return errors.Join(errs...)
}

func startAll(ctx context.Context, services ...*service) error {
	return each(ctx, services, (*service).Restart)
}

func stopAll(ctx context.Context, services ...*service) error {
	return each(ctx, services, (*service).stop)
}

func killAll(services ...*service) (err error) {
	for _, s := range services {
		err = errors.Join(err, s.Kill())
	}
	return err
}
