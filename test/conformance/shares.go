package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// shareClient is a client library with a share consumer.
type shareClient struct {
	client
	// modes starts with the client's default.
	modes []shareMode
	steps []shareStep
	// confirms is set if the program reports the acknowledgments that have failed.
	confirms bool
}

// recordLimit is less than the records of most batches in gapTopics.
const recordLimit = 3

// modesOf returns both modes of acquiring for each mode of acknowledging.
func modesOf(acks ...string) (modes []shareMode) {
	for _, name := range acks {
		modes = append(modes, shareMode{acks: name}, shareMode{acks: name, limit: recordLimit})
	}
	return modes
}

var shareClients = []shareClient{
	{
		client:   client{name: "java", needs: []string{"java", "javac", "mvn"}, build: javaClasses("java/pom.xml", "4.4.0", "ShareWorkers")},
		modes:    modesOf("implicit", "explicit"),
		steps:    slices.Concat(commonShareSteps, paymentShareSteps, orderedShareSteps, []shareStep{renewStep, recordLimitStep, lostLockStep}),
		confirms: true,
	},
	{
		client: client{name: "spring", needs: []string{"java", "javac", "mvn"}, build: javaClasses("apps/spring/pom.xml", "", "SpringShareWorkers", "ShareWorkers")},
		modes:  modesOf("container", "implicit", "explicit"),
		steps:  commonShareSteps,
	},
	{
		client:   client{name: "confluent-kafka", needs: []string{"python3"}, build: pythonProgram("confluentshare.py")},
		modes:    []shareMode{{acks: "implicit"}, explicitAcks},
		steps:    slices.Concat(commonShareSteps, paymentShareSteps, orderedShareSteps),
		confirms: true,
	},
	{
		client:   client{name: "franz-go", build: goProgram("franzshare")},
		modes:    modesOf("implicit", "explicit"),
		steps:    slices.Concat(commonShareSteps, paymentShareSteps, orderedShareSteps, []shareStep{renewStep}),
		confirms: true,
	},
}

func shareClientNames() (names []string) {
	for _, c := range shareClients {
		names = append(names, c.name)
	}
	return names
}

// shareRun is one client's run.
type shareRun struct {
	shareClient
	*shareCluster
	program *program
	gaps    *gapTopics
	out     io.Writer

	workers  int          // how many have started
	survivor *shareWorker // the one that outlasts the crash
}

// runShares runs the steps of all clients at once on one cluster, and then crashes a leader.
func runShares(ctx context.Context, cfg config, root, dir string, out io.Writer) (err error) {
	cluster, err := startShareCluster(ctx, cfg.binary, filepath.Join(dir, "nodes"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.close()) }()

	gaps, err := writeGapTopics(cluster)
	if err != nil {
		return err
	}

	var runs []*shareRun
	defer func() {
		for _, r := range runs {
			if logs := r.program.stop(); err != nil {
				err = fmt.Errorf("%w\n%s", err, logs[max(0, len(logs)-shareLogBytes):])
			}
		}
	}()
	for _, c := range shareClients {
		if !slices.Contains(cfg.clients, c.name) {
			continue
		}
		command, err := c.prepare(ctx, root, dir)
		if err != nil {
			return err
		}
		p, err := startProgram(ctx, command, strings.Join(cluster.nodes.Addrs(), ","))
		if err != nil {
			return err
		}
		c.steps = slices.DeleteFunc(slices.Clone(c.steps), func(step shareStep) bool { return step.slow && !cfg.all })
		runs = append(runs, &shareRun{shareClient: c, shareCluster: cluster, program: p, gaps: gaps, out: out})
	}

	return errors.Join(withEachClient(runs, (*shareRun).runSteps), crashLeader(cluster, runs))
}

// shareLogBytes is how much of a program's stderr a failure shows.
const shareLogBytes = 4 << 10

func withEachClient(runs []*shareRun, do func(*shareRun) error) error {
	return inParallel(runs, len(runs), func(_ int, r *shareRun) error {
		if err := do(r); err != nil {
			return fmt.Errorf("%s: %w", r.name, err)
		}
		return nil
	})
}

func (r *shareRun) runSteps() (failures error) {
	version, err := r.program.call(commandTimeout, "version")
	if err != nil {
		return err
	}
	fmt.Fprintln(r.out, r.name, strings.Join(version, " "))

	for _, step := range r.steps {
		failures = errors.Join(failures, r.report(step.name, func() error { return step.do(r, r.name+"-"+step.name) }))
	}
	for _, mode := range r.modes {
		for _, isolation := range []string{"read_uncommitted", "read_committed"} {
			name := fmt.Sprint("gaps-", mode, "-", isolation)
			failures = errors.Join(failures, r.report(name, func() error { return r.readGaps(r.name+"-"+name, mode, isolation) }))
		}
	}
	return failures
}

// report runs a step and prints its result.
func (r *shareRun) report(name string, do func() error) error {
	begin := time.Now()
	if err := do(); err != nil {
		fmt.Fprintf(r.out, "%s: %s: FAILED: %v\n", r.name, name, err)
		return fmt.Errorf("step %s: %w", name, err)
	}
	fmt.Fprintf(r.out, "%s: %s: ok, %.1f s\n", r.name, name, time.Since(begin).Seconds())
	return nil
}
