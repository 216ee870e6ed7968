//go:build linux

// Command filesystems runs the broker on real ext4, XFS and Btrfs, cuts their power and fills them.
//
//	go run ./test/chaos/filesystems
//	go run ./test/chaos/filesystems --planted
//
// Each node has a file system of its own, in an image file on a loop device. The workloads of
// `oncemq verify` and a producer of a compacted topic run throughout. A run fails if:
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
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/internal/runner"
	"github.com/oncemq/oncemq/test/internal/smalldisk"
)

// childVariable is set in the process that runs in the namespaces.
const childVariable = "FILESYSTEMS_TEST_CHILD"

// config holds the flags.
type config struct {
	fileSystems []fileSystem
	nodes       []int
	rounds      int
	planted     bool
	only        string
	seed        uint64
	binary      string
}

func main() { runner.Main("filesystems", parseFlags, run) }

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet("filesystems", flag.ContinueOnError)
	names := flags.String("types", "ext4,xfs,btrfs", "file systems to test")
	nodes := flags.Int("nodes", 0, "number of nodes, 1 or 3 (default: both in turn)")
	flags.IntVar(&cfg.rounds, "rounds", 4, "rounds of all faults, for each file system and number of nodes")
	flags.BoolVar(&cfg.planted, "planted", false, "build a broker that skips a sync, and require the checkers to find lost records")
	flags.StringVar(&cfg.only, "only", "", "run only one test: faults, space, freeing or pages (default: all)")
	flags.Uint64Var(&cfg.seed, "seed", uint64(rand.Uint32()), "random seed of the faults")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build one)")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}

	for name := range strings.SplitSeq(*names, ",") {
		kind, known := fileSystems[name]
		if !known {
			return cfg, fmt.Errorf("invalid value %q for --types: must be ext4, xfs or btrfs", name)
		}
		cfg.fileSystems = append(cfg.fileSystems, kind)
	}
	switch *nodes {
	case 0:
		cfg.nodes = []int{1, 3}
	case 1, 3:
		cfg.nodes = []int{*nodes}
	default:
		return cfg, errors.New("--nodes must be 1 or 3")
	}
	if !slices.Contains([]string{"", "faults", "space", "freeing", "pages"}, cfg.only) || cfg.planted && cfg.only != "" {
		return cfg, errors.New("--only must be faults, space, freeing or pages, and cannot be combined with --planted")
	}
	if cfg.rounds < 1 {
		return cfg, errors.New("--rounds must be at least 1")
	}
	return cfg, nil
}

func run(ctx context.Context, cfg config, out io.Writer) error {
	// The variable alone could be inherited, and the test would then mount over the machine's boot ID.
	if os.Getenv(childVariable) == "" || os.Getpid() != 1 {
		status, err := smalldisk.ReexecAsRoot(ctx, os.Args[1:], childVariable+"=1")
		if err != nil {
			return err
		}
		return runner.Exit(status, nil)
	}

	brokerproc.ClearEnv()
	dir, err := os.MkdirTemp("", "oncemq-filesystems-")
	if err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	fmt.Fprintf(out, "seed %d\n", cfg.seed)
	if err := runIn(ctx, cfg, dir, out); err != nil {
		return runner.Failed(cfg.seed, fmt.Errorf("%w\nimages and logs are kept in %s", err, dir))
	}
	return os.RemoveAll(dir)
}

func runIn(ctx context.Context, cfg config, dir string, out io.Writer) (err error) {
	if cfg.planted && cfg.binary == "" {
		cfg.binary, err = skippedSync.Build(ctx, dir)
	} else {
		cfg.binary, err = runner.Binary(ctx, cfg.binary, dir)
	}
	if err != nil {
		return err
	}
	if err := replaceBootID(filepath.Join(dir, "boot_id")); err != nil {
		return err
	}

	body := testFaults
	if cfg.planted {
		body = testPlanted
	}
	for _, kind := range cfg.fileSystems {
		// test runs one test on a new cluster.
		test := func(name string, nodes int, body func(context.Context, *cluster) error) error {
			name = fmt.Sprintf("%s-%s", kind.name, name)
			c := &cluster{config: cfg, name: name, dir: filepath.Join(dir, name), kind: kind, out: out}
			if err := c.run(ctx, nodes, body); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			return os.RemoveAll(c.dir)
		}

		for _, nodes := range cfg.nodes {
			if cfg.selects("faults") {
				err = test(fmt.Sprint(nodes), nodes, body)
			}
			if err != nil {
				return err
			}
		}
		if cfg.selects("space") {
			err = test("space", 1, testSpace)
		}
		if err == nil && cfg.selects("freeing") {
			err = test("freeing", 1, testFreeing)
		}
		if err == nil && cfg.selects("pages") && kind.checksumsData {
			err = test("pages", 1, testPages)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// selects reports whether a test is to run.
func (cfg config) selects(test string) bool {
	if cfg.planted {
		return test == "faults"
	}
	return cfg.only == "" || cfg.only == test
}
