//go:build linux

// Command filesystems runs the broker on real ext4, XFS and Btrfs, cuts their power and fills them.
//
//	go run ./test/chaos/filesystems
//	go run ./test/chaos/filesystems --planted
//
// Each node has a file system of its own, in an image file on a loop device. The workloads of
// `oncemq verify`, and producers of a compacted topic and of large batches, run throughout. A run
// fails if:
//
//  1. A workload's checker finds a violation, or cannot reach a verdict.
//  2. A workload does not resume after a fault, or the replicas do not get back in sync.
//  3. A control write that was not synced survives a power cut, or a full disk rejects nothing.
//  4. A broker exits by itself or logs corruption, or `oncemq check-data` finds any at the end.
//  5. Segments take much more disk space than their records.
//  6. A power cut between the steps in which a file is freed costs disk space.
//  7. A flipped bit on Btrfs costs more records than it must, or leaves its partition unwritable.
//
// It needs root, and `test/install-tools filesystems`. It runs in mount and PID namespaces of its
// own, so even SIGKILL leaves no mount, loop device or broker behind. The seed repeats the order of
// the faults but not their timing.
package main

import (
	"context"
	"errors"
	"os"
	"strconv"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/runner"
	"github.com/oncemq/oncemq/test/internal/smalldisk"
)

// childVariable is set in the process that runs in the namespaces.
const childVariable = "FILESYSTEMS_TEST_CHILD"

// config holds the flags.
type config struct {
	fileSystems, nodes []string
	rounds             int
	planted            bool
	only               string
}

func main() { chaos.Main("filesystems", parseFlags, run) }

func parseFlags(r *chaos.Run, args []string) (cfg config, err error) {
	types, sizes := []string{"ext4", "xfs", "btrfs"}, []string{"1", "3"}
	flags := r.Flags()
	runner.SomeOf(flags, &cfg.fileSystems, "types", types, types, "file systems to test")
	runner.SomeOf(flags, &cfg.nodes, "nodes", sizes, sizes, "numbers of nodes")
	runner.AtLeast(flags, &cfg.rounds, "rounds", 4, 1, "rounds of all faults, for each file system and number of nodes")
	flags.BoolVar(&cfg.planted, "planted", false, "build a broker that skips a sync, and require the checkers to find lost records")
	runner.OneOf(flags, &cfg.only, "only", "", []string{"faults", "space", "freeing", "pages"}, "run only this test")
	if err = runner.Parse(flags, args); err == nil && cfg.planted && cfg.only != "" {
		err = errors.New("--only cannot be combined with --planted")
	}

	// The variable alone could be inherited, and the test would then mount over the machine's boot ID.
	if os.Getenv(childVariable) == "" || os.Getpid() != 1 {
		r.Reexec = func(ctx context.Context) (int, error) { return smalldisk.ReexecAsRoot(ctx, args, childVariable+"=1") }
	}
	return cfg, err
}

func run(ctx context.Context, r *chaos.Run, cfg config) error {
	r.Timeout = waitTimeout
	r.RetryBackoff = pollInterval
	build, faults := brokerproc.Build, testFaults
	if cfg.planted {
		build, faults = skippedSync.Build, testPlanted
	}
	if err := r.Build(ctx, build); err != nil {
		return err
	}
	if err := replaceBootID(r.Path("boot_id")); err != nil {
		return err
	}

	var tests []chaos.Step
	for _, fileSystem := range cfg.fileSystems {
		// add adds a test on a new cluster, if the flags select it.
		add := func(test, name string, nodes int, body func(context.Context, *cluster) error) {
			c := &cluster{Run: r, config: cfg, name: fileSystem + "-" + name, kind: fileSystems[fileSystem]}
			if cfg.selects(test) {
				tests = append(tests, func(ctx context.Context) error { return c.run(ctx, nodes, body) })
			}
		}

		for _, size := range cfg.nodes {
			nodes, _ := strconv.Atoi(size) // the flag has only numbers
			add("faults", size, nodes, faults)
		}
		add("space", "space", 1, testSpace)
		add("freeing", "freeing", 1, testFreeing)
		if fileSystems[fileSystem].checksumsData {
			add("pages", "pages", 1, testPages)
		}
	}
	return chaos.Steps(ctx, tests...)
}

// selects reports whether a test is to run.
func (cfg config) selects(test string) bool {
	if cfg.planted {
		return test == "faults"
	}
	return cfg.only == "" || cfg.only == test
}
