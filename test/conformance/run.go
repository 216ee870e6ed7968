package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/test/internal/runner"
)

// result is the outcome of the script for one client.
type result struct {
	client, version string
	steps           []error // indexed like script
	took            []time.Duration
	txnError        string // the error for a transaction
	txnLatency      time.Duration
	logs            string // stderr of the client's programs
}

func run(ctx context.Context, cfg config, out io.Writer) (err error) {
	root, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}").Output()
	if err != nil {
		return fmt.Errorf("find the module: %w", err)
	}
	dir, err := os.MkdirTemp("", "oncemq-conformance-")
	if err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	lib := ""
	if cfg.tools || cfg.clusterTools || cfg.kafka {
		if lib, err = apachekafka.Download(ctx, filepath.Join(dir, "kafka")); err != nil {
			return err
		}
	}
	if cfg.startsOnceMQ() {
		if cfg.binary, err = runner.Binary(ctx, cfg.binary, dir); err != nil {
			return err
		}
	}
	module := strings.TrimSpace(string(root))
	if cfg.security {
		return runSecurity(ctx, cfg, module, dir, lib, out)
	}
	if cfg.transactions {
		return runTransactions(ctx, cfg, module, dir, out)
	}
	if cfg.consumers {
		return runConsumers(ctx, cfg, module, dir, out)
	}
	if cfg.shares {
		return runShares(ctx, cfg, module, dir, out)
	}
	if cfg.compacted {
		return runCompacted(ctx, cfg, module, dir, out)
	}
	if cfg.mirror {
		return runMirror(ctx, cfg, module, dir, out)
	}
	if cfg.failover {
		return followAll(ctx, cfg, failoverAdvice, 1, module, dir, out)
	}
	if cfg.retries {
		return followAll(ctx, cfg, retryAdvice, maxParallel, module, dir, out)
	}
	if cfg.conflicts {
		return runConflicts(ctx, cfg, module, dir, out)
	}
	if cfg.keys {
		return runKeys(ctx, cfg, module, dir, out)
	}
	t, err := startTarget(ctx, cfg, dir, lib)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.stop()) }()
	if len(cfg.clients) > 0 {
		err = runClients(ctx, cfg, t, module, dir, out)
	}
	if cfg.tools {
		t.actions = shareActions(t.bootstrap)
		err = errors.Join(err, runTools(ctx, t, toolsScript, module, dir, lib, out))
	}
	if cfg.clusterTools {
		err = runTools(ctx, t, clusterToolsScript, module, dir, lib, out)
	}
	if cfg.kgo {
		err = errors.Join(err, runKgo(ctx, t, module, out))
	}
	return err
}

// maxParallel limits the scripts that run at once. They spend most of their time waiting.
const maxParallel = 6

// runClients builds all client programs first, so that a missing tool fails the run early. It then
// runs the script with each client, the mixed consumer group, runKeyAccess, and paymentSteps with
// franz-go.
func runClients(ctx context.Context, cfg config, t *target, root, dir string, out io.Writer) error {
	commands := make(map[string][]string)
	for _, name := range cfg.clients {
		var err error
		if commands[name], err = find(name).prepare(ctx, root, dir); err != nil {
			return err
		}
	}
	// Latencies are only meaningful without competing clients.
	slots := make(chan struct{}, 1)
	if cfg.startsOnceMQ() && !cfg.checkTiming {
		slots = make(chan struct{}, maxParallel)
	}
	results := make([]result, len(cfg.clients))
	errs := make([]error, len(cfg.clients))
	var running sync.WaitGroup
	for i, name := range cfg.clients {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			var err error
			if results[i], err = runIsolated(ctx, cfg, t, name, commands[name], dir); err != nil {
				errs[i] = fmt.Errorf("%s: %w", name, err)
				return
			}
			fmt.Fprint(out, results[i]) // one write, so that reports do not interleave
		})
	}
	slots <- struct{}{}
	mixedErr := runMixed(ctx, t, commands, dir, out)
	var keysErr error
	if cfg.startsOnceMQ() { // --keys has the other clients
		keysErr = errors.Join(runKeyAccess(ctx, cfg.binary, dir, out),
			runTopicKeys(ctx, cfg.binary, dir, map[string][]string{"franz-go": commands["franz-go"]}, paymentSteps, out))
	}
	running.Wait()
	if err := errors.Join(append(errs, keysErr)...); err != nil {
		return errors.Join(err, mixedErr)
	}
	if cfg.write != "" {
		if err := writeBetween(cfg.write, documentBegin, clientTable(results)); err != nil {
			return errors.Join(err, mixedErr)
		}
	}
	failed := 0
	for _, r := range results {
		failed += r.failures()
	}
	if failed > 0 {
		return errors.Join(fmt.Errorf("%d steps failed against %s", failed, t.name), mixedErr)
	}
	return mixedErr
}

// runIsolated runs the script with one client. With OnceMQ the client gets a broker and proxy of
// its own, so that no other client sees its network faults or adds to its count of duplicates.
func runIsolated(ctx context.Context, cfg config, t *target, name string, command []string, dir string) (r result, err error) {
	if dir, err = os.MkdirTemp(dir, "run-"); err != nil {
		return r, fmt.Errorf("create working directory: %w", err)
	}
	if cfg.startsOnceMQ() {
		if t, err = startOnceMQ(ctx, cfg.binary, dir); err != nil {
			return r, err
		}
		defer func() { err = errors.Join(err, t.stop()) }()
	}
	return runClient(ctx, cfg, t, name, command, dir)
}

func isFailure(err error) bool { return err != nil && !errors.Is(err, errUnsupported) }

func (r result) failures() (n int) {
	for _, err := range r.steps {
		if isFailure(err) {
			n++
		}
	}
	return n
}

// String formats the client's report, with its stderr if a step failed.
func (r result) String() string {
	var steps strings.Builder
	var total time.Duration
	for i, err := range r.steps {
		status := "ok"
		if isFailure(err) {
			status = "FAILED: " + err.Error()
		} else if err != nil {
			status = err.Error()
		}
		fmt.Fprintf(&steps, "  %s: %s, %.1f s\n", script[i].name, status, r.took[i].Seconds())
		total += r.took[i]
	}
	if r.txnError != "" {
		fmt.Fprintf(&steps, "  error for a transaction, after %d ms: %s\n", r.txnLatency.Milliseconds(), r.txnError)
	}
	if r.failures() > 0 {
		steps.WriteString(r.logs)
	}
	return fmt.Sprintf("%s %s, %.1f s\n%s", r.client, r.version, total.Seconds(), steps.String())
}

// runMixed has the selected default clients share one consumer group. The topic has one partition
// per default client.
func runMixed(ctx context.Context, t *target, commands map[string][]string, dir string, out io.Writer) error {
	names := slices.DeleteFunc(clientNames(false), func(name string) bool { return commands[name] == nil })
	if len(names) < 2 {
		return nil
	}
	var others []func() (*program, error)
	for _, name := range names[1:] {
		others = append(others, t.starter(ctx, commands[name]))
	}
	begin := time.Now()
	s, err := newSession(t, "mixed", t.starter(ctx, commands[names[0]]), dir)
	if err != nil {
		return err
	}
	err = s.mix(others)
	if logs := s.close(); err != nil {
		return fmt.Errorf("%s in one consumer group: %w\n%s", strings.Join(names, ", "), err, logs)
	}
	fmt.Fprintf(out, "%s in one consumer group: ok, %.1f s\n", strings.Join(names, ", "), time.Since(begin).Seconds())
	return nil
}

// starter returns a function that starts a client program against the target.
func (t *target) starter(ctx context.Context, command []string) func() (*program, error) {
	return func() (*program, error) { return startProgram(ctx, command, t.bootstrap) }
}

func newSession(t *target, name string, start func() (*program, error), dir string) (*session, error) {
	p, err := start()
	if err != nil {
		return nil, err
	}
	return &session{program: p, start: start, target: t, client: name, topic: fmt.Sprintf("%s-%d", name, time.Now().Unix()), dir: dir}, nil
}

// close kills all programs and returns their stderr.
func (s *session) close() (logs string) {
	if s.group != nil {
		s.group.killAll()
	}
	return s.logs + s.stop()
}

// runClient runs the script with one client.
func runClient(ctx context.Context, cfg config, t *target, name string, command []string, dir string) (r result, err error) {
	s, err := newSession(t, name, t.starter(ctx, command), dir)
	if err != nil {
		return r, err
	}
	s.values, s.txnLimit = valuesOf(name), txnTimeout
	if cfg.checkTiming {
		s.txnLimit = maxTxnRejection
	}
	defer func() {
		if r.logs = s.close(); err != nil {
			err = fmt.Errorf("%w\n%s", err, r.logs)
		}
	}()
	version, err := s.call(commandTimeout, "version")
	if err != nil {
		return r, err
	}
	r = result{client: name, version: strings.Join(version, " ")}
	for _, step := range script {
		begin := time.Now()
		r.steps = append(r.steps, step.do(s))
		r.took = append(r.took, time.Since(begin))
	}
	r.txnError, r.txnLatency = s.txnError, s.txnLatency
	return r, nil
}

// inParallel calls do for every item, with at most limit calls at once, and joins their errors.
func inParallel[T any](items []T, limit int, do func(i int, item T) error) error {
	errs := make([]error, len(items))
	var running errgroup.Group
	running.SetLimit(limit)
	for i, item := range items {
		running.Go(func() error {
			errs[i] = do(i, item)
			return nil
		})
	}
	_ = running.Wait() // it would return only the first error
	return errors.Join(errs...)
}
