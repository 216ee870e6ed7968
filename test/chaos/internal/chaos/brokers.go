package chaos

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// Build builds the broker, unless the run has a binary.
func (r *Run) Build(ctx context.Context, build func(ctx context.Context, dir string) (string, error)) (err error) {
	if r.Binary == "" {
		r.Binary, err = build(ctx, r.Dir)
	}
	return err
}

// BuildFor is Build for the unchanged broker, or for the one that permits disk faults.
func (r *Run) BuildFor(ctx context.Context, diskFaults bool) error {
	if diskFaults {
		return r.Build(ctx, brokerproc.BuildWithDiskFaults)
	}
	return r.Build(ctx, brokerproc.Build)
}

// NewCluster returns nodes that have not started, and that are killed at the end of the run. It
// builds their binary if the run has none. cfg.Dir is relative to the working directory.
func (r *Run) NewCluster(ctx context.Context, cfg brokerproc.ClusterConfig) (*brokerproc.Cluster, error) {
	if err := r.BuildFor(ctx, cfg.DiskFaults); err != nil {
		return nil, err
	}

	cfg.Binary = r.Binary
	cfg.Dir = r.Path(cfg.Dir)
	cfg.OnExit = func(b *brokerproc.Broker) {
		r.Violate("the node of %s has exited by itself:\n%s", b.Config().Data, b.Output())
	}
	c, err := brokerproc.NewCluster(cfg)
	if err == nil {
		r.CloseAtEnd(c.Close)
	}
	return c, err
}

// StartCluster is NewCluster, but also starts the nodes and waits until they are ready.
func (r *Run) StartCluster(ctx context.Context, cfg brokerproc.ClusterConfig) (*brokerproc.Cluster, error) {
	c, err := r.NewCluster(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if err := All(OnceMQ{c}).Restart(ctx); err != nil {
		return nil, err
	}
	return c, r.AwaitReady(ctx, c)
}

// Starter is a node or a cluster that is starting.
type Starter interface {
	AwaitReady(context.Context) (startup time.Duration, err error)
}

// AwaitReady waits until a node, or each node of a cluster, is ready.
func (r *Run) AwaitReady(ctx context.Context, s Starter) error {
	return r.InTime(ctx, func(ctx context.Context) error {
		_, err := s.AwaitReady(ctx)
		return err
	})
}

// Command returns a command line of oncemq, which sees only this run's profiles.
func (r *Run) Command(args ...string) []string {
	return slices.Concat([]string{"env", "XDG_CONFIG_HOME=" + r.Path("config"), r.Binary}, args)
}

// Output runs a program to its end. It returns its standard output, also with an error.
func (r *Run) Output(ctx context.Context, command ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()

	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%.4000s%s", strings.Join(command, " "), err, stdout, &stderr)
	}
	return stdout, err
}

// Oncemq runs a command of the binary, which must succeed.
func (r *Run) Oncemq(ctx context.Context, args ...string) error {
	_, err := r.Output(ctx, r.Command(args...)...)
	return err
}

// Objects runs a command of the binary with --json, and returns the objects that it has printed.
func Objects[T any](ctx context.Context, r *Run, args ...string) (objects []T, err error) {
	printed, err := r.Output(ctx, append(r.Command(args...), "--json")...)
	if err != nil {
		return nil, err
	}

	for decoder := json.NewDecoder(bytes.NewReader(printed)); decoder.More(); {
		var object T
		if err := decoder.Decode(&object); err != nil {
			return nil, fmt.Errorf("oncemq %s: %w:\n%.4000s", strings.Join(args, " "), err, printed)
		}
		objects = append(objects, object)
	}
	return objects, nil
}

// Object is Objects for a command that prints one object.
func Object[T any](ctx context.Context, r *Run, args ...string) (object T, err error) {
	objects, err := Objects[T](ctx, r, args...)
	if err != nil {
		return object, err
	}
	if len(objects) != 1 {
		return object, fmt.Errorf("oncemq %s has printed %d objects, want 1", strings.Join(args, " "), len(objects))
	}
	return objects[0], nil
}

// Replica is a partition in the output of `oncemq check-data`.
type Replica struct {
	Topic     string
	Partition int
	Directory string       // relative to the data directory
	Begin     batch.Offset `json:"begin_offset"`
	End       batch.Offset `json:"end_offset"`
}

// CheckData returns the replicas in the data directory of a stopped node. It fails on corruption.
func (r *Run) CheckData(ctx context.Context, dir string) ([]Replica, error) {
	report, err := Object[struct {
		Sound      bool
		Partitions []Replica
	}](ctx, r, "check-data", dir)
	if err == nil && !report.Sound {
		err = fmt.Errorf("data directory %s is corrupt", dir)
	}
	return report.Partitions, err
}
